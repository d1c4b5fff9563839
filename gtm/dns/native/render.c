/* SPDX-License-Identifier: Apache-2.0 */
/* Writes a response with one static record, and the addresses of its target host. It compresses names as
 * gtm.dns.protocol.message.Writer does, and declines data that needs more than that. */
#include "loop.h"

#include <string.h>

enum { MAX_SUFFIXES = 2 * GTM_MAX_LABELS, CLASS_IN = 1 };

struct writer {
    uint8_t *out;
    uint32_t size;
    uint32_t suffix_count;
    struct { const uint8_t *lower_name; uint16_t at; uint8_t size; } suffixes[MAX_SUFFIXES];
};

static int put(struct writer *w, const uint8_t *bytes, size_t size)
{
    if (w->size + size > GTM_MAX_REPLY)
        return 0;
    memcpy(w->out + w->size, bytes, size);
    w->size += (uint32_t)size;
    return 1;
}

static int put_number(struct writer *w, uint32_t value, unsigned width)
{
    uint8_t bytes[4] = {(uint8_t)(value >> 24), (uint8_t)(value >> 16), (uint8_t)(value >> 8), (uint8_t)value};
    return put(w, bytes + 4 - width, width);
}

static void add_suffix(struct writer *w, const uint8_t *lower_name, uint32_t size, uint32_t at)
{
    if (w->suffix_count < MAX_SUFFIXES) {
        w->suffixes[w->suffix_count].lower_name = lower_name;
        w->suffixes[w->suffix_count].size = (uint8_t)size;
        w->suffixes[w->suffix_count++].at = (uint16_t)at;
    }
}

/* Writes a name from the table, with a compression pointer if one of its suffixes was already written. `name` holds
 * its lower-case form and labels, and must outlive the writer. */
static int put_name(struct writer *w, const uint8_t *wire, const struct query *name)
{
    for (uint32_t i = 0; i < name->labels; i++) {
        uint32_t at = name->at[i], size = name->name_size - at;
        for (uint32_t k = 0; k < w->suffix_count; k++)
            if (w->suffixes[k].size == size && !memcmp(w->suffixes[k].lower_name, name->lower_name + at, size))
                return put_number(w, 0xC000u | w->suffixes[k].at, 2);
        add_suffix(w, name->lower_name + at, size, w->size);
        if (!put(w, wire + at, 1u + name->lower_name[at]))
            return 0;
    }
    return put_number(w, 0, 1);
}

static int put_fixed(struct writer *w, uint16_t type, uint32_t ttl)
{
    return put_number(w, type, 2) && put_number(w, CLASS_IN, 2) && put_number(w, ttl, 4);
}

/* Reads the TTL and the number of records, and leaves the reader at the first record. */
static int read_records(struct reader *r, uint32_t *ttl, uint64_t *count)
{
    uint64_t value;
    if (read_head(r, &value) != KIND_LIST || value != 2 || read_head(r, &value) != KIND_INT)
        return 0;
    *ttl = (uint32_t)value;
    return read_head(r, count) == KIND_LIST;
}

static int read_bytes(struct reader *r, const uint8_t **at, uint64_t *size)
{
    if (read_head(r, size) != KIND_BYTES || *size > UINT16_MAX)
        return 0;
    *at = r->at;
    r->at += *size;
    return 1;
}

static int put_addresses(struct writer *w, const struct table *t, const struct node *node,
                         const uint8_t *wire, const struct query *name, uint16_t type, uint32_t *written)
{
    struct reader r;
    uint32_t ttl;
    uint64_t count, size;
    const uint8_t *data;
    if (!find_records(t, node->sets, type, &r))
        return 1;
    if (!read_records(&r, &ttl, &count))
        return 0;
    for (; count--; ++*written)
        if (!read_bytes(&r, &data, &size) || !put_name(w, wire, name) || !put_fixed(w, type, ttl) ||
            !put_number(w, (uint32_t)size, 2) || !put(w, data, size))
            return 0;
    return 1;
}

/* Writes the additional records for a target. A target outside the zone has none. If a wildcard may match, the query
 * is left to Python. */
static int put_target(struct writer *w, const struct table *t, uint32_t zone, const uint8_t *wire,
                      const struct query *name, uint32_t *written)
{
    uint32_t node_index = find_node(t, name, 0, zone);
    if (node_index == NO_NODE) {
        uint32_t encloser = NO_NODE;
        for (uint32_t i = 1; i <= name->labels && encloser == NO_NODE; i++)
            encloser = find_node(t, name, i, zone);
        return encloser == NO_NODE || !(t->nodes[encloser].flags & NODE_WILDCARD);
    }
    const struct node *node = &t->nodes[node_index];
    return put_addresses(w, t, node, wire, name, TYPE_A, written) &&
           put_addresses(w, t, node, wire, name, TYPE_AAAA, written);
}

static int has_no_target_name(uint16_t type)
{
    return type != TYPE_NS && type != TYPE_MX && type != TYPE_SRV && type != TYPE_PTR;
}

static int declined(uint16_t type)
{
    return type == TYPE_SOA || type == TYPE_CNAME || type == TYPE_DNAME || type == TYPE_DS || type == TYPE_SVCB ||
           type == TYPE_HTTPS || type == TYPE_OPT || type == TYPE_NXNAME || type < 1 || type > TYPE_LAST;
}

size_t render_static(const struct table *t, const struct query *q, uint32_t zone, const struct node *node,
                     uint8_t *out)
{
    struct reader r;
    struct query target;
    struct writer w;
    uint32_t ttl, additional = 0;
    uint64_t count, size;
    const uint8_t *data;
    if (declined(q->qtype) || !q->labels || !find_records(t, node->sets, q->qtype, &r) ||
        !read_records(&r, &ttl, &count) || count != 1 || !read_bytes(&r, &data, &size))
        return 0;
    w.out = out;
    w.size = w.suffix_count = 0;
    const uint8_t head[12] = {q->wire[0], q->wire[1], (uint8_t)(0x84 | (q->wire[2] & 1)),
                              (uint8_t)(q->wire[3] & 0x10), 0, 1, 0, 1, 0, 0, 0, 0};
    if (!put(&w, head, 12) || !put(&w, q->wire + 12, q->end + 4 - 12) || !put_number(&w, 0xC00C, 2) ||
        !put_fixed(&w, q->qtype, ttl))
        return 0;
    if (has_no_target_name(q->qtype)) {
        if (!put_number(&w, (uint32_t)size, 2) || !put(&w, data, size))
            return 0;
        return w.size;
    }
    uint32_t before = q->qtype == TYPE_MX ? 2 : q->qtype == TYPE_SRV ? 6 : 0, length_at = w.size;
    if (size <= before || !read_name(&target, data + before, size - before, t->seed) ||
        before + target.name_size != size)
        return 0;
    for (uint32_t i = 0; i < q->labels; i++)
        add_suffix(&w, q->lower_name + q->at[i], q->name_size - q->at[i], 12u + q->at[i]);
    if (!put_number(&w, 0, 2) || !put(&w, data, before))
        return 0;
    if (!(q->qtype == TYPE_SRV ? put(&w, data + before, size - before) : put_name(&w, data + before, &target)))
        return 0;
    out[length_at] = (uint8_t)((w.size - length_at - 2) >> 8);
    out[length_at + 1] = (uint8_t)(w.size - length_at - 2);
    if (q->qtype != TYPE_PTR && !put_target(&w, t, zone, data + before, &target, &additional))
        return 0;
    out[10] = (uint8_t)(additional >> 8);
    out[11] = (uint8_t)additional;
    return w.size;
}

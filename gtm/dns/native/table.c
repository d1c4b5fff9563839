/* SPDX-License-Identifier: Apache-2.0 */
/* Indexes the zones and names of a serialized answer table (MessagePack, gtm.dns.answer_table.table.TableBody).
 * Records are not copied. A table in an unknown format is rejected as a whole, and Python then answers all
 * queries. */
#include "loop.h"

#include <stdlib.h>
#include <string.h>

/* Reads the next item's kind and value: a number, a size in bytes (which stay unread) or a count of items. */
enum kind read_head(struct reader *r, uint64_t *value)
{
    if (r->at >= r->end)
        return KIND_BAD;
    uint8_t tag = *r->at++;
    *value = tag & 0x0F;
    if (tag < 0x80)
        return *value = tag, KIND_INT;
    if (tag < 0x90)
        return KIND_MAP;
    if (tag < 0xA0)
        return KIND_LIST;
    if (tag < 0xC0)
        return *value = tag & 0x1F, *value <= (size_t)(r->end - r->at) ? KIND_BYTES : KIND_BAD;
    if (tag == 0xC0)
        return KIND_NIL;
    if (tag == 0xC2 || tag == 0xC3)
        return *value = tag & 1, KIND_BOOL;
    unsigned width;
    enum kind kind;
    switch (tag) {
    case 0xC4: case 0xD9: width = 1, kind = KIND_BYTES; break;
    case 0xC5: case 0xDA: width = 2, kind = KIND_BYTES; break;
    case 0xC6: case 0xDB: width = 4, kind = KIND_BYTES; break;
    case 0xCC: width = 1, kind = KIND_INT; break;
    case 0xCD: width = 2, kind = KIND_INT; break;
    case 0xCE: width = 4, kind = KIND_INT; break;
    case 0xDC: width = 2, kind = KIND_LIST; break;
    case 0xDD: width = 4, kind = KIND_LIST; break;
    case 0xDE: width = 2, kind = KIND_MAP; break;
    case 0xDF: width = 4, kind = KIND_MAP; break;
    default: return KIND_BAD;
    }
    if ((size_t)(r->end - r->at) < width)
        return KIND_BAD;
    *value = big_endian(r->at, width);
    r->at += width;
    return kind != KIND_INT && *value > (size_t)(r->end - r->at) ? KIND_BAD : kind;
}

static int expect(struct reader *r, enum kind kind, uint64_t *value)
{
    return read_head(r, value) == kind;
}

int skip_item(struct reader *r)
{
    uint64_t remaining = 1, value;
    while (remaining--) {
        switch (read_head(r, &value)) {
        case KIND_BAD: return 0;
        case KIND_BYTES: r->at += value; break;
        case KIND_LIST: remaining += value; break;
        case KIND_MAP: remaining += 2 * value; break;
        default: break;
        }
    }
    return 1;
}

static int read_bytes(struct reader *r, const uint8_t **at, uint64_t *size)
{
    if (!expect(r, KIND_BYTES, size))
        return 0;
    *at = r->at;
    r->at += *size;
    return 1;
}

/* Hashes a complete name in the table. Returns 0 if the name is invalid. */
static int hash_name(const uint8_t *name, uint64_t size, uint64_t seed, uint64_t *hash)
{
    struct query q;
    if (size > 255 || !size || !read_name(&q, name, size, seed) || q.name_size != size)
        return 0;
    *hash = q.hash[0];
    return memcmp(q.lower_name, name, size) == 0;
}

/* Makes room for one more item, and may move the array. On failure it returns NULL and changes nothing. */
static void *grow(void *items, uint32_t *capacity, uint32_t count, size_t size)
{
    if (count < *capacity)
        return items;
    uint32_t wanted = *capacity ? 2 * *capacity : 64;
    void *larger = realloc(items, wanted * size);
    if (larger)
        *capacity = wanted;
    return larger;
}

static int read_sets(struct reader *r, uint8_t *flags)
{
    uint64_t count, type;
    if (!expect(r, KIND_MAP, &count))
        return 0;
    while (count--) {
        if (!expect(r, KIND_INT, &type) || !skip_item(r))
            return 0;
        *flags |= (uint8_t)((type == TYPE_DNAME ? NODE_DNAME : 0) | (type == TYPE_CNAME ? NODE_ALIAS : 0));
    }
    return 1;
}

/* Also returns 1 for a name with a zero byte in a label. C never finds such a name, so Python answers for it. */
static int read_node(struct table *t, struct reader *r)
{
    const uint8_t *name;
    uint64_t size, value, hash;
    struct node *node = grow(t->nodes, &t->node_capacity, t->node_count, sizeof *node);
    if (!node)
        return 0;
    t->nodes = node;
    node += t->node_count;
    if (!read_bytes(r, &name, &size) || !expect(r, KIND_LIST, &value) || value != 4)
        return 0;
    memset(node, 0, sizeof *node);
    node->sets = (uint32_t)(r->at - t->bytes);
    if (!read_sets(r, &node->flags))
        return 0;
    node->steered = (uint32_t)(r->at - t->bytes);
    struct reader peek = *r;
    if (!expect(&peek, KIND_MAP, &value) || !skip_item(r))
        return 0;
    node->flags |= value ? NODE_STEERED : 0;
    enum kind kind = read_head(r, &value);
    if (kind != KIND_INT && kind != KIND_NIL)
        return 0;
    node->ttl = kind == KIND_INT ? (uint32_t)value : NO_TTL;
    if (!expect(r, KIND_BOOL, &value))
        return 0;
    node->flags |= value ? NODE_CUT : 0;
    node->zone = (uint16_t)(t->zone_count - 1);
    if (node->flags & (NODE_CUT | NODE_DNAME))
        t->zones[node->zone].has_cut_or_dname = 1;
    if (!hash_name(name, size, t->seed, &hash))
        return size && size <= 255 && memchr(name, 0, size - 1) != NULL;
    node->name = (uint32_t)(name - t->bytes);
    node->size = (uint8_t)size;
    node->hash = node_hash(hash);
    t->node_count++;
    return 1;
}

static int add_zone(struct table *t, const uint8_t *name, uint64_t size)
{
    uint64_t hash;
    if (!hash_name(name, size, t->seed, &hash) || t->zone_count >= UINT16_MAX)
        return 0;
    struct zone *zone = grow(t->zones, &t->zone_capacity, t->zone_count, sizeof *zone);
    if (!zone)
        return 0;
    t->zones = zone;
    zone += t->zone_count++;
    memset(zone, 0, sizeof *zone);
    zone->name = name;
    zone->size = (uint8_t)size;
    zone->hash = hash;
    return 1;
}

static int read_zone(struct table *t, struct reader *r)
{
    const uint8_t *name, *origin;
    uint64_t size, fields, value, count;
    if (!read_bytes(r, &name, &size) || !add_zone(t, name, size) || !expect(r, KIND_LIST, &fields) ||
        fields < 3 || !read_bytes(r, &origin, &value) || !expect(r, KIND_BOOL, &value) ||
        !expect(r, KIND_MAP, &count))
        return 0;
    while (count--)
        if (!read_node(t, r))
            return 0;
    struct zone *zone = &t->zones[t->zone_count - 1];
    if (fields > 3) {
        if (!expect(r, KIND_BOOL, &value))
            return 0;
        zone->ignores_subnet = !value;
    }
    if (fields > 4) {
        struct reader peek = *r;
        zone->is_signed = read_head(&peek, &value) != KIND_NIL;
        t->has_signed |= zone->is_signed;
    }
    while (fields-- > 4) /* skip the fields that only Python needs */
        if (!skip_item(r))
            return 0;
    return 1;
}

/* Reads interval starts of `width` bytes each, then one 2-byte owner for each (gtm.dns.geo.ranges.pack_intervals).
 * Returns the number of intervals. */
static uint32_t read_intervals(struct reader *r, unsigned width, const uint8_t **starts, uint16_t **owners)
{
    uint64_t size;
    if (!read_bytes(r, starts, &size) || !size || size % (width + 2))
        return 0;
    uint32_t count = (uint32_t)(size / (width + 2));
    const uint8_t *at = *starts + (size_t)count * width;
    if (!(*owners = calloc(count, sizeof **owners)))
        return 0;
    for (uint32_t i = 0; i < count; i++, at += 2)
        (*owners)[i] = (uint16_t)(at[0] << 8 | at[1]);
    return count;
}

/* A city database has a million intervals. A binary search over all of them would miss the CPU's cache at most steps. */
static int index_v4_blocks(struct table *t)
{
    t->v4_block_bits = t->v4_count > 256 ? 16 : 31;
    uint32_t count = 1u << (32 - t->v4_block_bits), interval = 0;
    if (!(t->v4_blocks = calloc(count + 1, sizeof *t->v4_blocks)))
        return 0;
    for (uint32_t block = 0; block < count; block++) {
        while (interval + 1 < t->v4_count && t->v4_starts[interval + 1] <= block << t->v4_block_bits)
            interval++;
        t->v4_blocks[block] = interval;
    }
    t->v4_blocks[count] = t->v4_count - 1;
    return 1;
}

static int read_localities(struct table *t, struct reader *r)
{
    const uint8_t *v4, *v6;
    if (!(t->v4_count = read_intervals(r, 4, &v4, &t->v4_owners)) ||
        !(t->v6_count = read_intervals(r, 16, &v6, &t->v6_owners)))
        return 0;
    t->v4_starts = calloc(t->v4_count, sizeof *t->v4_starts);
    t->v6_starts = calloc(t->v6_count, sizeof *t->v6_starts);
    if (!t->v4_starts || !t->v6_starts)
        return 0;
    for (uint32_t i = 0; i < t->v4_count; i++)
        t->v4_starts[i] = (uint32_t)big_endian(v4 + 4 * (size_t)i, 4);
    for (uint32_t i = 0; i < t->v6_count; i++)
        t->v6_starts[i] = big_endian_128(v6 + 16 * (size_t)i);
    return !t->v4_starts[0] && !t->v6_starts[0] && index_v4_blocks(t);
}

static int read_by_resolver(struct table *t, struct reader *r)
{
    const uint8_t *starts;
    if (!(t->by_resolver_count = read_intervals(r, 16, &starts, &t->by_resolver)) ||
        !(t->by_resolver_starts = calloc(t->by_resolver_count, sizeof *t->by_resolver_starts)))
        return 0;
    for (uint32_t i = 0; i < t->by_resolver_count; i++)
        t->by_resolver_starts[i] = big_endian_128(starts + 16 * (size_t)i);
    return !t->by_resolver_starts[0];
}

static int read_missing(struct table *t, struct reader *r)
{
    uint64_t count, size;
    const uint8_t *name;
    if (!expect(r, KIND_LIST, &count))
        return 0;
    while (count--) {
        if (!read_bytes(r, &name, &size) || !add_zone(t, name, size))
            return 0;
        t->zones[t->zone_count - 1].missing = 1;
    }
    return 1;
}

static int read_body(struct table *t)
{
    struct reader r = {t->bytes, t->bytes + t->size};
    uint64_t fields, count;
    if (!expect(&r, KIND_LIST, &fields) || fields < 5 || fields > 7 || !expect(&r, KIND_MAP, &count))
        return 0;
    while (count--)
        if (!read_zone(t, &r))
            return 0;
    return skip_item(&r) && read_localities(t, &r) && read_missing(t, &r) && (fields == 5 || skip_item(&r)) &&
           (fields < 7 || read_by_resolver(t, &r)) && r.at == r.end;
}

static uint32_t *slots_for(uint32_t count, uint32_t *mask)
{
    uint32_t size = 16;
    while (size < 2 * count)
        size *= 2;
    *mask = size - 1;
    uint32_t *slots = malloc(size * sizeof *slots);
    if (slots)
        memset(slots, 0xFF, size * sizeof *slots);
    return slots;
}

static int index_all(struct table *t)
{
    t->zone_slots = slots_for(t->zone_count, &t->zone_mask);
    t->node_slots = slots_for(t->node_count, &t->node_mask);
    if (!t->zone_slots || !t->node_slots)
        return 0;
    for (uint32_t i = 0; i < t->zone_count; i++) {
        uint32_t slot = (uint32_t)t->zones[i].hash & t->zone_mask;
        while (t->zone_slots[slot] != UINT32_MAX)
            slot = (slot + 1) & t->zone_mask;
        t->zone_slots[slot] = i;
    }
    for (uint32_t i = 0; i < t->node_count; i++) {
        uint32_t slot = node_slot(t->nodes[i].hash, t->nodes[i].zone) & t->node_mask;
        while (t->node_slots[slot] != UINT32_MAX)
            slot = (slot + 1) & t->node_mask;
        t->node_slots[slot] = i;
    }
    for (uint32_t i = 0; i < t->node_count; i++) {
        struct query q;
        const uint8_t *name = t->bytes + t->nodes[i].name;
        if (name[0] == 1 && name[1] == '*' && read_name(&q, name + 2, t->nodes[i].size - 2u, t->seed)) {
            uint32_t parent = find_node(t, &q, 0, t->nodes[i].zone);
            if (parent != NO_NODE)
                t->nodes[parent].flags |= NODE_WILDCARD;
        }
    }
    return 1;
}

struct table *table_read(const uint8_t *bytes, size_t size, uint64_t seed)
{
    struct table *t = calloc(1, sizeof *t);
    if (!t)
        return NULL;
    t->bytes = bytes;
    t->size = size;
    t->seed = seed;
    if (size > UINT32_MAX || !read_body(t) || !index_all(t)) {
        table_free(t);
        return NULL;
    }
    return t;
}

void table_free(struct table *t)
{
    if (!t)
        return;
    for (uint32_t i = 0; i < t->zone_count; i++)
        free(t->zones[i].soa);
    free(t->nodes);
    free(t->zones);
    free(t->node_slots);
    free(t->zone_slots);
    free(t->v4_starts);
    free(t->v4_blocks);
    free(t->v6_starts);
    free(t->v4_owners);
    free(t->v6_owners);
    free(t->by_resolver_starts);
    free(t->by_resolver);
    free(t);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the response to a query, or declines it. It looks up the name in its zone, and then sends an answer that
 * Python has cached, a single static record, or a certain NXDOMAIN or NODATA (gtm.dns.cache.fast_negative). */
#include "loop.h"

#include <string.h>

static size_t options_size(const struct server *s, const struct query *q, const struct entry *entry)
{
    if (!q->has_opt)
        return 0;
    return 11 + (q->has_subnet ? 4u + q->subnet_size : 0) + (q->sends_cookie ? 28u : 0) +
           (q->wants_nsid && s->nsid_size ? 4u + s->nsid_size : 0) + (entry ? entry->ede_size : 0u);
}

static uint8_t *put_option(uint8_t *at, unsigned code, uint32_t size)
{
    at[0] = 0, at[1] = (uint8_t)code, at[2] = (uint8_t)(size >> 8), at[3] = (uint8_t)size;
    return at + 4;
}

static uint8_t *put_bytes(uint8_t *at, const void *bytes, size_t size)
{
    memcpy(at, bytes, size);
    return at + size;
}

/* Writes the OPT record as gtm.dns.protocol.edns.opt_to_wire does: client subnet, cookie, NSID, EDE. */
static void put_opt(const struct server *s, const struct query *q, const struct entry *entry, uint8_t scope,
                    uint8_t *at, size_t size)
{
    const uint8_t head[11] = {0, 0, TYPE_OPT, GTM_MAX_REPLY >> 8, GTM_MAX_REPLY & 0xFF, 0, 0,
                              (uint8_t)(q->dnssec_ok << 7), 0, (uint8_t)((size - 11) >> 8), (uint8_t)(size - 11)};
    at = put_bytes(at, head, 11);
    if (q->has_subnet) {
        at = put_bytes(put_option(at, 8, q->subnet_size), q->subnet, q->subnet_size);
        at[3 - (int)q->subnet_size] = scope;
    }
    if (q->sends_cookie)
        at = put_bytes(put_bytes(put_option(at, 10, 24), q->cookie, 8), q->server_cookie, 16);
    if (q->wants_nsid && s->nsid_size)
        at = put_bytes(put_option(at, 3, s->nsid_size), s->nsid, s->nsid_size);
    if (entry && entry->ede_size)
        put_bytes(at, entry->ede_option, entry->ede_size);
}

/* Appends the OPT record to a response of `size` bytes. Returns 0 if it does not fit. */
static size_t append_opt(const struct server *s, const struct query *q, const struct entry *entry, uint8_t scope,
                         uint8_t *out, size_t size)
{
    size_t opt_size = options_size(s, q, entry);
    if (!size || size + opt_size > q->limit)
        return 0;
    if (opt_size) {
        put_opt(s, q, entry, scope, out + size, opt_size);
        uint32_t additionals = 1u + ((uint32_t)out[10] << 8 | out[11]);
        out[10] = (uint8_t)(additionals >> 8);
        out[11] = (uint8_t)additionals;
    }
    return size + opt_size;
}

static uint32_t counter_index(uint32_t first, uint16_t type)
{
    return first + (type < GTM_TYPES ? type : 0);
}

static int has_type(const struct table *t, uint32_t map, uint16_t type)
{
    struct reader ignored;
    return find_records(t, map, type, &ignored);
}

/* Writes NXDOMAIN (no node) or NODATA with the zone's SOA. Its compression pointers are shifted by the number of
 * bytes before the zone's name. */
static size_t write_negative(struct server *s, const struct query *q, const struct zone *zone, uint32_t apex,
                             const struct node *node, uint8_t *out)
{
    uint32_t shift = apex < q->labels ? q->at[apex] : q->name_size - 1, size = q->end + 4;
    if (!zone->soa || size + zone->soa_size > GTM_MAX_REPLY || q->qtype < 1 || q->qtype > TYPE_LAST ||
        q->qtype == TYPE_OPT || q->qtype == TYPE_DS || q->qtype == TYPE_NXNAME)
        return 0;
    for (uint32_t i = 0; i < s->removed_count; i++)
        if (s->removed[i] == q->hash[0] && (q->qtype == TYPE_A || q->qtype == TYPE_AAAA))
            return 0;
    memcpy(out, q->wire, size);
    out[2] = (uint8_t)(0x84 | (q->wire[2] & 1));
    out[3] = (uint8_t)((q->wire[3] & 0x10) | (node ? 0 : 3));
    const uint8_t counts[8] = {0, 1, 0, 0, 0, 1, 0, 0};
    memcpy(out + 4, counts, 8);
    uint8_t *blob = out + size;
    memcpy(blob, zone->soa, zone->soa_size);
    for (uint32_t i = 0; i < zone->pointer_count; i++) {
        uint8_t *at = blob + zone->pointers[i];
        uint32_t pointer = ((uint32_t)at[0] << 8 | at[1]) + shift;
        at[0] = (uint8_t)(pointer >> 8);
        at[1] = (uint8_t)pointer;
    }
    if (node && node->ttl < zone->soa_ttl)
        for (int i = 0; i < 4; i++)
            blob[zone->ttl_at + i] = (uint8_t)(node->ttl >> (24 - 8 * i));
    size = (uint32_t)append_opt(s, q, NULL, 0, out, size + zone->soa_size);
    if (size)
        s->counters[counter_index(node ? COUNTER_NODATA : COUNTER_NXDOMAIN, q->qtype)]++;
    return size;
}

/* Writes the next variant of a cached answer. The rotation advances only if the response is sent. */
static size_t write_cached(struct server *s, const struct query *q, const struct entry *entry, int uses_subnet,
                           uint8_t min_scope, uint8_t *out)
{
    uint32_t index = entry->rotation ? entry->rotation->order[entry->rotation->at] : 0;
    const struct variant *v = index < entry->count ? entry->variants[index] : NULL;
    uint32_t size = q->end + 4;
    if (!v || size + v->size > GTM_MAX_REPLY)
        return 0;
    memcpy(out, q->wire, size);
    out[2] = (uint8_t)(0x80 | v->flags | (q->wire[2] & 1));
    out[3] = (uint8_t)((q->wire[3] & 0x10) | v->rcode);
    const uint16_t counts[4] = {1, v->answers, v->authorities, v->additionals};
    for (int i = 0; i < 4; i++) {
        out[4 + 2 * i] = (uint8_t)(counts[i] >> 8);
        out[5 + 2 * i] = (uint8_t)counts[i];
    }
    memcpy(out + size, v->body, v->size);
    uint8_t scope = 0;
    if (uses_subnet && entry->steered && (scope = scope_of(s->table, &q->client)) < min_scope)
        scope = min_scope;
    size = (uint32_t)append_opt(s, q, entry, scope, out, size + v->size);
    if (!size)
        return 0;
    s->counters[v->counter]++;
    if (entry->rotation && ++entry->rotation->at >= entry->rotation->count)
        entry->rotation->at = 0;
    return size;
}

static int is_mapped(const struct address *a)
{
    static const uint8_t prefix[12] = {[10] = 0xFF, [11] = 0xFF};
    return a->size == 16 && !memcmp(a->bytes, prefix, 12);
}

/* Applies strict cookies and size limits to clients with unverified addresses, as gtm.dns.cache.query_key does. */
static int apply_cookie_policy(const struct server *s, struct query *q, const struct address *from)
{
    q->trusted = q->cookie && s->secret_count && check_cookie(s, q, from);
    if (q->sends_cookie && ((s->strict && !q->trusted) || (s->nocookie_size && q->trusted)))
        return 0;
    if (s->nocookie_size && s->nocookie_size < q->limit)
        q->limit = (uint16_t)(s->nocookie_size < 512 ? 512 : s->nocookie_size);
    return 1;
}

/* Whether there is a delegation or DNAME at the name or at one of its ancestors. */
static int under_cut_or_dname(const struct table *t, const struct query *q, uint32_t label, uint32_t apex,
                              uint32_t zone)
{
    for (; label <= apex; label++) {
        uint32_t node_index = find_node(t, q, label, zone);
        if (node_index == NO_NODE || t->nodes[node_index].flags & (NODE_CUT | NODE_DNAME))
            return 1;
    }
    return 0;
}

static size_t look_up(struct server *s, const struct query *q, const struct address *from, uint8_t *out)
{
    uint32_t apex = q->apex, label = 0, node_index;
    struct table *t = s->table;
    const struct zone *zone = q->zone;
    int wants_dnssec = t->has_signed && q->dnssec_ok;
    if (zone->missing || (wants_dnssec && q->compact_ok))
        return 0;
    uint32_t zone_index = (uint32_t)(zone - t->zones);
    while ((node_index = find_node(t, q, label, zone_index)) == NO_NODE)
        if (++label > apex)
            return 0;
    const struct node *node = &t->nodes[node_index];
    if (label) {
        if ((wants_dnssec && zone->is_signed) || node->flags & NODE_WILDCARD ||
            (zone->has_cut_or_dname && under_cut_or_dname(t, q, label, apex, zone_index)))
            return 0;
        return write_negative(s, q, zone, apex, NULL, out);
    }
    int uses_subnet = q->has_subnet && q->source && !zone->ignores_subnet;
    if (uses_subnet && is_mapped(&q->client))
        return 0;
    uint8_t min_scope = 0;
    int locates_subnet = uses_subnet && !is_located_by_resolver(t, &q->client, &min_scope);
    uint32_t locality = locate(t, locates_subnet ? &q->client : from);
    const struct entry *entry = entry_find(&s->entries, entry_key(node_index, wants_dnssec, q->qtype, locality));
    if (entry)
        return write_cached(s, q, entry, uses_subnet, min_scope, out);
    if ((wants_dnssec && zone->is_signed) || node->flags & NODE_ALIAS ||
        (zone->has_cut_or_dname && under_cut_or_dname(t, q, label, apex, zone_index)) ||
        (node->flags & NODE_STEERED &&
         (has_type(t, node->steered, q->qtype) || has_type(t, node->steered, TYPE_CNAME))))
        return 0;
    if (!has_type(t, node->sets, q->qtype))
        return write_negative(s, q, zone, apex, node, out);
    size_t size = append_opt(s, q, NULL, 0, out, render_static(t, q, zone_index, node, out));
    if (size)
        s->counters[counter_index(COUNTER_STATIC, q->qtype)]++;
    return size;
}

/* Parses a query and finds its zone. Returns 0 if Python must answer. */
static int accept_query(const struct table *t, struct query *q, const uint8_t *wire, size_t size,
                        const struct address *from)
{
    return t && read_query(q, wire, size, t->seed) && !is_mapped(from) && (q->zone = find_zone(t, q, &q->apex));
}

/* With thousands of names, a query's node and its rate limit account are rarely in the CPU's cache. Each step
 * therefore runs for all queries and prefetches for the next step, so that the cache misses overlap. A lookup never
 * depends on an account, and both steps keep the order of the queries. */
void answer_udp(struct server *s, struct exchange *exchanges, unsigned count)
{
    struct query queries[GTM_GROUP];
    struct exchange *accepted[GTM_GROUP];
    struct charge charges[GTM_GROUP];
    unsigned accepted_count = 0;
    for (struct exchange *e = exchanges; e < exchanges + count; e++) {
        struct query *q = &queries[accepted_count];
        e->reply_size = 0;
        if (accept_query(s->table, q, e->query, e->query_size, &e->from) && apply_cookie_policy(s, q, &e->from))
            accepted[accepted_count++] = e;
    }
    if (accepted_count > 1)
        prefetch_nodes(s->table, queries, accepted_count);
    for (unsigned i = 0; i < accepted_count; i++) {
        struct exchange *e = accepted[i];
        e->reply_size = look_up(s, &queries[i], &e->from, e->reply);
        if (s->limiter && e->reply_size && !queries[i].trusted)
            charges[i] = prepare_charge(s->limiter, &queries[i], &e->from, e->reply, e->reply_size);
        else
            accepted[i] = NULL;
    }
    for (unsigned i = 0; s->limiter && i < accepted_count; i++) {
        struct exchange *e = accepted[i];
        if (e)
            e->reply_size = limit_response(s, &queries[i], &charges[i], e->reply, e->reply_size);
    }
}

/* TCP proves the client's address, so strict cookies, UDP size limits and rate limits do not apply. */
size_t answer_tcp(struct server *s, const uint8_t *wire, size_t size, const struct address *from, uint8_t *out)
{
    struct query q;
    if (!accept_query(s->table, &q, wire, size, from) || q.has_keepalive)
        return 0;
    if (q.cookie && s->secret_count)
        check_cookie(s, &q, from);
    q.limit = GTM_MAX_REPLY;
    return look_up(s, &q, from, out);
}

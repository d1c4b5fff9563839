/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up zones, names, records and client localities in a table that table.c has read. */
#include "loop.h"

#include <string.h>

/* Finds the zone with the longest origin that contains the name, and the label at which that origin begins. */
struct zone *find_zone(const struct table *t, const struct query *q, uint32_t *label)
{
    for (uint32_t i = 0; i <= q->labels; i++) {
        uint32_t at = i < q->labels ? q->at[i] : q->name_size - 1;
        uint32_t slot = (uint32_t)q->hash[i] & t->zone_mask;
        for (uint32_t index; (index = t->zone_slots[slot]) != UINT32_MAX; slot = (slot + 1) & t->zone_mask) {
            struct zone *zone = &t->zones[index];
            if (zone->hash == q->hash[i] && zone->size == q->name_size - at &&
                !memcmp(zone->name, q->lower_name + at, zone->size)) {
                *label = i;
                return zone;
            }
        }
    }
    return NULL;
}

/* Finds the zone's node for the suffix of the query name that begins at `label`. */
uint32_t find_node(const struct table *t, const struct query *q, uint32_t label, uint32_t zone)
{
    uint32_t hash = node_hash(q->hash[label]);
    uint32_t slot = node_slot(hash, zone) & t->node_mask, index;
    uint32_t at = label < q->labels ? q->at[label] : q->name_size - 1;
    for (; (index = t->node_slots[slot]) != UINT32_MAX; slot = (slot + 1) & t->node_mask) {
        const struct node *node = &t->nodes[index];
        if (node->hash == hash && node->zone == zone && node->size == q->name_size - at &&
            !memcmp(t->bytes + node->name, q->lower_name + at, node->size))
            return index;
    }
    return NO_NODE;
}

/* Prefetches what find_node reads first for each query name: its slot, then the node, then the node's name. */
void prefetch_nodes(const struct table *t, const struct query *queries, unsigned count)
{
    const uint32_t *slots[GTM_GROUP];
    for (unsigned i = 0; i < count; i++) {
        uint32_t slot = node_slot(node_hash(queries[i].hash[0]), (uint32_t)(queries[i].zone - t->zones));
        slots[i] = &t->node_slots[slot & t->node_mask];
        __builtin_prefetch(slots[i]);
    }
    for (unsigned i = 0; i < count; i++)
        if (*slots[i] != NO_NODE)
            __builtin_prefetch(&t->nodes[*slots[i]]);
    for (unsigned i = 0; i < count; i++)
        if (*slots[i] != NO_NODE)
            __builtin_prefetch(t->bytes + t->nodes[*slots[i]].name);
}

/* Finds a type in a node's map of RRsets. The map's format was validated when the table was read. */
int find_records(const struct table *t, uint32_t map, uint16_t type, struct reader *rrset)
{
    struct reader r = {t->bytes + map, t->bytes + t->size};
    uint64_t count, key;
    if (read_head(&r, &count) != KIND_MAP)
        return 0;
    while (count--) {
        if (read_head(&r, &key) != KIND_INT)
            return 0;
        if (key == type) {
            *rrset = r;
            return 1;
        }
        if (!skip_item(&r))
            return 0;
    }
    return 0;
}

#define BISECT(starts, count, wanted, low) \
    for (uint32_t high_ = (count), middle_; high_ - (low) > 1;) \
        if (middle_ = (low) + (high_ - (low)) / 2, (starts)[middle_] <= (wanted)) \
            (low) = middle_; \
        else \
            high_ = middle_

static uint32_t v4_interval(const struct table *t, uint32_t wanted)
{
    const uint32_t *block = &t->v4_blocks[wanted >> t->v4_block_bits];
    uint32_t low = block[0];
    BISECT(t->v4_starts, block[1] + 1, wanted, low);
    return low;
}

uint32_t locate(const struct table *t, const struct address *a)
{
    uint32_t low = 0;
    if (a->size == 4)
        return t->v4_owners[v4_interval(t, (uint32_t)big_endian(a->bytes, 4))];
    unsigned __int128 wanted = big_endian_128(a->bytes);
    BISECT(t->v6_starts, t->v6_count, wanted, low);
    return t->v6_owners[low];
}

static uint8_t common_prefix_bits(unsigned __int128 difference)
{
    uint64_t high = (uint64_t)(difference >> 64), low = (uint64_t)difference;
    return (uint8_t)(high ? __builtin_clzll(high) : 64 + (low ? __builtin_clzll(low) : 64));
}

/* Returns the length of the widest prefix around `wanted` within its 128-bit interval, and stores that interval. */
static uint32_t scope_128(const unsigned __int128 *starts, uint32_t count, unsigned __int128 wanted, uint32_t *interval)
{
    uint32_t low = 0, scope = 0, other;
    BISECT(starts, count, wanted, low);
    if (low)
        scope = common_prefix_bits(wanted ^ (starts[low] - 1)) + 1u;
    if (low + 1 < count && (other = common_prefix_bits(wanted ^ starts[low + 1]) + 1u) > scope)
        scope = other;
    *interval = low;
    return scope;
}

/* Whether the resolver's address replaces this client subnet (RFC 7871 section 11.3). `min_scope` receives the length
 * of the widest prefix around the subnet for which the result is the same. */
int is_located_by_resolver(const struct table *t, const struct address *a, uint8_t *min_scope)
{
    uint32_t interval, mapped_bits = a->size == 4 ? 96 : 0;
    if (!t->by_resolver_count)
        return 0;
    unsigned __int128 wanted = mapped_bits ? 0xFFFF00000000u | big_endian(a->bytes, 4) : big_endian_128(a->bytes);
    uint32_t scope = scope_128(t->by_resolver_starts, t->by_resolver_count, wanted, &interval);
    *min_scope = (uint8_t)(scope > mapped_bits ? scope - mapped_bits : 0);
    return t->by_resolver[interval];
}

/* Returns the length of the widest prefix that contains the address and lies within its interval. That is one bit
 * more than the address shares with the nearest addresses outside. No IPv6 prefix covers ::ffff:0:0/96, which is
 * reserved for IPv4. */
uint8_t scope_of(const struct table *t, const struct address *a)
{
    uint32_t low = 0, scope = 0, other;
    if (a->size == 4) {
        uint32_t wanted = (uint32_t)big_endian(a->bytes, 4);
        low = v4_interval(t, wanted);
        if (low)
            scope = 1u + (uint32_t)__builtin_clz(wanted ^ (t->v4_starts[low] - 1));
        if (low + 1 < t->v4_count && (other = 1u + (uint32_t)__builtin_clz(wanted ^ t->v4_starts[low + 1])) > scope)
            scope = other;
        return (uint8_t)scope;
    }
    unsigned __int128 wanted = big_endian_128(a->bytes);
    scope = scope_128(t->v6_starts, t->v6_count, wanted, &low);
    other = common_prefix_bits(wanted ^ (unsigned __int128)0xFFFF << 32) + 1u;
    return (uint8_t)(other > scope ? other : scope);
}

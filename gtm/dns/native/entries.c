/* SPDX-License-Identifier: Apache-2.0 */
/* A cache of the answers that Python has built, by node, type and locality. Its size in bytes is limited. A full
 * cache accepts no entry until it is cleared. */
#include "loop.h"

#include <stdlib.h>

enum { FIRST_SLOTS = 1024 };

static uint32_t slot_of(uint64_t key, uint32_t mask)
{
    key *= 0x9E3779B97F4A7C15u;
    return (uint32_t)(key >> 32) & mask;
}

struct entry *entry_find(const struct entries *e, uint64_t key)
{
    if (!e->slots)
        return NULL;
    struct entry *entry;
    for (uint32_t slot = slot_of(key, e->mask); (entry = e->slots[slot]); slot = (slot + 1) & e->mask)
        if (entry->key == key)
            return entry;
    return NULL;
}

static int enlarge(struct entries *e)
{
    uint32_t size = e->slots ? 2 * (e->mask + 1) : FIRST_SLOTS, mask = size - 1;
    struct entry **slots = calloc(size, sizeof *slots);
    if (!slots)
        return 0;
    for (uint32_t i = 0; e->slots && i <= e->mask; i++) {
        if (!e->slots[i])
            continue;
        uint32_t slot = slot_of(e->slots[i]->key, mask);
        while (slots[slot])
            slot = (slot + 1) & mask;
        slots[slot] = e->slots[i];
    }
    free(e->slots);
    e->slots = slots;
    e->mask = mask;
    return 1;
}

/* Adds a new entry. Returns 0 if the cache is full. */
int entry_add(struct entries *e, struct entry *added, size_t bytes)
{
    if (e->bytes + bytes > e->limit)
        return 0;
    if ((!e->slots || 2 * e->used > e->mask) && !enlarge(e))
        return 0;
    uint32_t slot = slot_of(added->key, e->mask);
    while (e->slots[slot])
        slot = (slot + 1) & e->mask;
    e->slots[slot] = added;
    e->used++;
    e->bytes += bytes;
    return 1;
}

void entries_clear(struct entries *e)
{
    for (uint32_t i = 0; e->slots && i <= e->mask; i++) {
        if (!e->slots[i])
            continue;
        for (uint32_t v = 0; v < e->slots[i]->count; v++)
            free(e->slots[i]->variants[v]);
        free(e->slots[i]->ede_option);
        free(e->slots[i]);
    }
    free(e->slots);
    e->slots = NULL;
    e->mask = e->used = 0;
    e->bytes = 0;
}

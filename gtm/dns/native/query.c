/* SPDX-License-Identifier: Apache-2.0 */
/* Parses a query in one bounded pass: the header, one question and at most one OPT record. Returns 1 for a complete,
 * simple query, and 0 for any other, which gtm.dns.answer then handles. Follows gtm.dns.protocol.message and
 * gtm.dns.protocol.edns. */
#include "loop.h"

#include <string.h>

enum { OPTION_NSID = 3, OPTION_SUBNET = 8, OPTION_COOKIE = 10, OPTION_KEEPALIVE = 11 };

/* Two final rounds, so that each bit of the last bytes affects every bit of the hash. */
uint64_t hash_label(uint64_t above, const uint8_t *label, uint32_t size)
{
    uint64_t hash = above, word;
    for (; size >= 8; size -= 8, label += 8) {
        memcpy(&word, label, 8);
        hash = (hash ^ word) * 0x9E3779B97F4A7C15u;
        hash ^= hash >> 29;
    }
    word = (uint64_t)size << 56;
    memcpy(&word, label, size);
    hash = (hash ^ word) * 0xD6E8FEB86659FD93u;
    hash = (hash ^ hash >> 32) * 0xD6E8FEB86659FD93u;
    return hash ^ hash >> 32;
}

/* Reads the name at `wire`: its labels, its lower-case form and the hashes of all its suffixes. A label with a zero
 * byte is left to Python, whose own fast path treats that byte as the end of the name. */
int read_name(struct query *q, const uint8_t *wire, size_t size, uint64_t seed)
{
    uint32_t at = 0, labels = 0;
    for (;;) {
        if (at >= size)
            return 0;
        uint32_t length = wire[at];
        if (!length)
            break;
        if (length > 63 || at + 1 + length >= size || at + 1 + length > 254)
            return 0;
        q->at[labels++] = (uint8_t)at;
        q->lower_name[at++] = (uint8_t)length;
        for (uint32_t end = at + length; at < end; at++) {
            uint8_t byte = wire[at];
            if (!byte)
                return 0;
            q->lower_name[at] = (uint8_t)(byte | (((unsigned)byte - 'A' < 26u) << 5));
        }
    }
    q->lower_name[at] = 0;
    q->labels = labels;
    q->name_size = at + 1;
    q->hash[labels] = seed;
    for (uint32_t i = labels; i--;)
        q->hash[i] = hash_label(q->hash[i + 1], q->lower_name + q->at[i], 1u + q->lower_name[q->at[i]]);
    return 1;
}

/* RFC 7871 section 7.1.2, as gtm.dns.protocol.edns.subnet_from_wire. */
static int read_subnet(struct query *q, const uint8_t *data, uint32_t size)
{
    if (size < 4 || data[0] || (data[1] != 1 && data[1] != 2) || data[3])
        return 0;
    uint32_t source = data[2], width = data[1] == 1 ? 4 : 16;
    if (source > 8 * width || size - 4 != (source + 7) / 8)
        return 0;
    if (source % 8 && data[size - 1] & (0xFF >> (source % 8)))
        return 0;
    if (q->has_subnet)
        return 1;
    q->has_subnet = 1;
    q->source = (uint8_t)source;
    q->subnet = data;
    q->subnet_size = size;
    q->client.size = (uint8_t)width;
    memset(q->client.bytes, 0, sizeof q->client.bytes);
    memcpy(q->client.bytes, data + 4, size - 4);
    return 1;
}

static int read_options(struct query *q, const uint8_t *data, uint32_t size)
{
    while (size) {
        if (size < 4)
            return 0;
        uint32_t code = (uint32_t)data[0] << 8 | data[1], length = (uint32_t)data[2] << 8 | data[3];
        data += 4;
        size -= 4;
        if (length > size)
            return 0;
        if (code == OPTION_SUBNET) {
            if (!read_subnet(q, data, length))
                return 0;
        } else if (code == OPTION_NSID) {
            if (length)
                return 0;
            q->wants_nsid = 1;
        } else if (code == OPTION_KEEPALIVE) {
            q->has_keepalive = 1;
        } else if (code == OPTION_COOKIE && !q->cookie) {
            if (length != 8 && (length < 16 || length > 40))
                return 0;
            q->cookie = data;
            q->cookie_size = length;
        }
        data += length;
        size -= length;
    }
    return 1;
}

int read_query(struct query *q, const uint8_t *wire, size_t size, uint64_t seed)
{
    if (size < 12 + 1 + 4 || wire[2] & 0xFE || wire[4] || wire[5] != 1 || wire[6] || wire[7] || wire[8] ||
        wire[9] || wire[10] || wire[11] > 1)
        return 0;
    q->wire = wire;
    q->size = (uint32_t)size;
    if (!read_name(q, wire + 12, size - 12, seed))
        return 0;
    q->end = 12 + q->name_size;
    if (q->end + 4 > size || wire[q->end + 2] || wire[q->end + 3] != 1)
        return 0;
    q->qtype = (uint16_t)(wire[q->end] << 8 | wire[q->end + 1]);
    q->limit = 512;
    q->has_opt = q->dnssec_ok = q->compact_ok = q->wants_nsid = q->has_subnet = q->source = q->sends_cookie = 0;
    q->has_keepalive = 0;
    q->cookie = NULL;
    const uint8_t *opt = wire + q->end + 4;
    size_t remaining = size - q->end - 4;
    if (!wire[11])
        return remaining == 0;
    if (remaining < 11 || opt[0] || opt[1] || opt[2] != TYPE_OPT || opt[5] || opt[6] ||
        (uint32_t)(opt[9] << 8 | opt[10]) != remaining - 11)
        return 0;
    uint32_t udp_size = (uint32_t)(opt[3] << 8 | opt[4]);
    q->limit = (uint16_t)(udp_size < 512 ? 512 : udp_size > GTM_MAX_REPLY ? GTM_MAX_REPLY : udp_size);
    q->has_opt = 1;
    q->dnssec_ok = opt[7] >> 7;
    q->compact_ok = opt[7] >> 6 == 3;
    return read_options(q, opt + 11, (uint32_t)remaining - 11);
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Server cookies (RFC 9018): version 1, a timestamp and SipHash-2-4. The rules match gtm.dns.protocol.cookies. */
#include "loop.h"

#include <endian.h>
#include <string.h>

enum { OLDEST_S = 3600, NEWEST_S = 300, RENEW_S = 1800 };

static uint64_t rotl(uint64_t x, int bits)
{
    return x << bits | x >> (64 - bits);
}

static uint64_t little_endian(const uint8_t *at)
{
    uint64_t word;
    memcpy(&word, at, sizeof word);
    return le64toh(word);
}

static inline void rounds(uint64_t v[4], int count)
{
    while (count--) {
        v[0] += v[1], v[1] = rotl(v[1], 13) ^ v[0], v[0] = rotl(v[0], 32);
        v[2] += v[3], v[3] = rotl(v[3], 16) ^ v[2];
        v[0] += v[3], v[3] = rotl(v[3], 21) ^ v[0];
        v[2] += v[1], v[1] = rotl(v[1], 17) ^ v[2], v[2] = rotl(v[2], 32);
    }
}

uint64_t siphash(const uint8_t key[16], uint8_t *data, size_t size)
{
    uint64_t low = little_endian(key), high = little_endian(key + 8);
    uint64_t v[4] = {low ^ 0x736F6D6570736575u, high ^ 0x646F72616E646F6Du, low ^ 0x6C7967656E657261u,
                     high ^ 0x7465646279746573u};
    size_t whole = size / 8 * 8;
    memset(data + size, 0, whole + 8 - size);
    data[whole + 7] = (uint8_t)size;
    for (size_t at = 0; at <= whole; at += 8) {
        uint64_t word = little_endian(data + at);
        v[3] ^= word;
        rounds(v, 2);
        v[0] ^= word;
    }
    v[2] ^= 0xFF;
    rounds(v, 4);
    return v[0] ^ v[1] ^ v[2] ^ v[3];
}

/* Hashes the client cookie, the first half of the server cookie and the client address. */
static void sign(const uint8_t *secret, const uint8_t *client, const uint8_t *head,
                 const struct address *from, uint8_t out[8])
{
    uint8_t data[32 + SIPHASH_PADDING];
    memcpy(data, client, 8);
    memcpy(data + 8, head, 8);
    memcpy(data + 16, from->bytes, from->size);
    uint64_t hash = siphash(secret, data, 16u + from->size);
    for (int i = 0; i < 8; i++)
        out[i] = (uint8_t)(hash >> 8 * i);
}

int check_cookie(const struct server *s, struct query *q, const struct address *from)
{
    const uint8_t *received = q->cookie + 8;
    int valid = 0, renew = 0;
    uint8_t hash[8];
    if (q->cookie_size == 24 && received[0] == 1) {
        uint32_t timestamp =
            (uint32_t)received[4] << 24 | (uint32_t)received[5] << 16 | (uint32_t)received[6] << 8 | received[7];
        int32_t age = (int32_t)(s->now - timestamp); /* serial arithmetic (RFC 1982) */
        for (uint32_t i = 0; age >= -NEWEST_S && age <= OLDEST_S && i < s->secret_count; i++) {
            sign(s->secrets[i], q->cookie, received, from, hash);
            if (!memcmp(hash, received + 8, 8)) {
                valid = 1;
                renew = i || age > RENEW_S || age < 0;
                break;
            }
        }
    }
    q->sends_cookie = 1;
    if (valid && !renew) {
        memcpy(q->server_cookie, received, 16);
        return 1;
    }
    const uint8_t head[8] = {1, 0, 0, 0, (uint8_t)(s->now >> 24), (uint8_t)(s->now >> 16),
                             (uint8_t)(s->now >> 8), (uint8_t)s->now};
    memcpy(q->server_cookie, head, 8);
    sign(s->secrets[0], q->cookie, head, from, q->server_cookie + 8);
    return valid;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Reads damaged tables and queries with the compiled loop, under AddressSanitizer and UndefinedBehaviorSanitizer:
 * native_harness TABLE QUERIES SEED ROUNDS. Queries are in one file, each behind two octets of length. Every
 * input lies in memory of exactly its size. Ends with 0, or where a sanitizer or a check ends it. */
#include "loop.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

struct server *gtm_new(uint32_t);
void gtm_free(struct server *);
void gtm_forget(struct server *);
int gtm_take(struct server *, const uint8_t *, size_t, uint64_t);
int gtm_soa(struct server *, const uint8_t *, size_t, const uint8_t *, size_t, const uint16_t *, size_t, uint32_t,
            uint32_t);
int gtm_secrets(struct server *, const uint8_t *, size_t, const uint8_t *, size_t, int, uint32_t);
int gtm_keep(struct server *, const void *);
size_t gtm_answer(struct server *, const uint8_t *, size_t, const uint8_t *, size_t, uint32_t, uint32_t, int,
                  uint8_t *);
struct tcp_report *gtm_tcp(struct server *);
void gtm_offload(struct server *, int, const uint8_t *, size_t);
int gtm_serve(struct server *, int, const int *, uint32_t, double, uint32_t, void *, int *);
uint64_t *gtm_limit(struct server *, const struct rate_limits *);
int gtm_charge(struct server *, const uint8_t *, size_t, uint32_t, const uint8_t *, size_t, uint32_t);
int gtm_turn(struct server *, int, uint32_t, uint32_t, void *, int *);

struct new_entry {
    const uint8_t *name, *body, *ede_option;
    struct rotation *rotation;
    uint32_t name_size, body_size, ede_size, counter;
    uint16_t type, locality, count, index, answers, authorities, additionals;
    uint8_t flags, rcode, steered, wants_dnssec;
};

static uint64_t state;

static uint32_t chance(uint32_t below)
{
    state ^= state << 13, state ^= state >> 7, state ^= state << 17;
    return (uint32_t)(state >> 20) % below;
}

static uint8_t *read_file(const char *path, size_t *size)
{
    FILE *file = fopen(path, "rb");
    if (!file || fseek(file, 0, SEEK_END))
        abort();
    *size = (size_t)ftell(file);
    rewind(file);
    uint8_t *bytes = malloc(*size);
    if (!bytes || fread(bytes, 1, *size, file) != *size)
        abort();
    fclose(file);
    return bytes;
}

/* A copy of exactly the right size, with some octets changed, perhaps cut short or longer. */
static uint8_t *damaged(const uint8_t *bytes, size_t size, uint32_t most, size_t *left)
{
    size_t longer = chance(20) ? 0 : chance(300), kept = chance(12) ? size : chance((uint32_t)size + 1);
    uint8_t *copy = malloc(kept + longer ? kept + longer : 1);
    memcpy(copy, bytes, kept);
    for (size_t i = kept; i < kept + longer; i++)
        copy[i] = (uint8_t)chance(256);
    *left = kept + longer;
    for (uint32_t i = chance(most + 1); i && *left; i--)
        copy[chance((uint32_t)*left)] = (uint8_t)chance(256);
    return copy;
}

/* Every zone denies, and every name has an answer of two variants that take turns. */
static void fill(struct server *s, struct rotation *rotation)
{
    static const uint8_t soa[] = {0xC0, 12, 0, 6, 0, 1, 0, 0, 0, 30, 0, 24, 0xC0, 12, 0xC0, 12, 0, 0, 0, 1,
                                  0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 4, 0, 0, 0, 5};
    static const uint8_t body[] = {0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 20, 0, 4, 192, 0, 2, 1};
    static const uint16_t pointers[] = {0, 12, 14};
    if (!s->table)
        return;
    for (uint32_t i = 0; i < s->table->zone_count; i++)
        gtm_soa(s, s->table->zones[i].name, s->table->zones[i].size, soa, sizeof soa, pointers, 3, 6, 30);
    for (uint32_t i = 0; i < s->table->node_count && i < 2000; i += 1 + chance(3)) {
        const struct node *node = &s->table->nodes[i];
        struct new_entry k = {.name = s->table->bytes + node->name, .name_size = node->size, .body = body,
                         .body_size = sizeof body, .ede_option = body, .ede_size = chance(16), .rotation = rotation,
                         .counter = COUNTER_FREE, .type = 1, .locality = (uint16_t)chance(3), .count = 2,
                         .flags = chance(8) ? 4 : 0, .rcode = chance(8) ? 0 : (uint8_t)chance(16), .steered = 1,
                         .wants_dnssec = (uint8_t)chance(2)};
        k.answers = chance(8) != 0;
        for (k.index = 0; k.index < 2; k.index++)
            if (!gtm_keep(s, &k))
                gtm_forget(s);
    }
}

static void ask(struct server *s, const uint8_t *query, size_t size)
{
    static const uint8_t addresses[3][16] = {{10, 1, 2, 3}, {0x20, 1, 0x0D, 0xB8, 0, 0x0E}, {[10] = 0xFF, [11] = 0xFF, 1}};
    uint32_t which = chance(3);
    uint8_t *out = malloc(GTM_MAX_REPLY);
    uint32_t now = chance(2) ? 1700000000u : chance(1u << 31), monotonic = chance(500) ? chance(3) : UINT32_MAX;
    size_t reply = gtm_answer(s, query, size, addresses[which], which ? 16 : 4, now, monotonic, 0, out);
    if (reply == DROPPED && !s->limiter)
        abort();
    if (reply && reply != DROPPED && (reply > GTM_MAX_REPLY || reply < 12 || memcmp(out, query, 2) || !(out[2] & 0x80)))
        abort();
    reply = gtm_answer(s, query, size, addresses[which], which ? 16 : 4, now, monotonic, 1, out);
    if (reply && (reply > GTM_MAX_REPLY || reply < 12 || memcmp(out, query, 2) || (out[2] & 0x82) != 0x80))
        abort();
    free(out);
}

/* Replaces the rate limits with random ones, which include the extremes, or turns them off. */
static void limit(struct server *s)
{
    static const uint32_t numbers[] = {0, 1, 2, 5, INT32_MAX};
    struct rate_limits limits = {.slip = numbers[chance(5)], .window = numbers[chance(5)],
                                 .v4_prefix = chance(34), .v6_prefix = chance(130)};
    for (int kind = 0; kind < RESPONSE_KINDS; kind++)
        limits.rates[kind] = numbers[chance(5)];
    free(s->limiter);
    s->limiter = NULL;
    if (chance(4))
        gtm_limit(s, &limits);
}

/* Charges enough different accounts to evict both generations, some with invalid arguments. */
static void flood(struct server *s, const uint8_t *names, size_t size)
{
    for (uint32_t i = 0; i < 80000 && size > 300; i++) {
        const uint32_t network[5] = {i};
        gtm_charge(s, (const uint8_t *)network, 4 + chance(14), chance(RESPONSE_KINDS), names, chance(260), chance(3));
    }
}

/* Through sockets, in batches. */
static void serve(struct server *s, uint8_t **queries, const size_t *sizes, uint32_t count)
{
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t length = sizeof at;
    int server = socket(AF_INET, SOCK_DGRAM, 0), client = socket(AF_INET, SOCK_DGRAM, 0), drained = 0;
    if (bind(server, (struct sockaddr *)&at, sizeof at) || getsockname(server, (struct sockaddr *)&at, &length))
        abort();
    for (uint32_t i = 0; i < 150; i++) {
        size_t size;
        uint32_t which = chance(count);
        uint8_t *query = damaged(queries[which], sizes[which], 1, &size);
        sendto(client, query, size, 0, (struct sockaddr *)&at, sizeof at);
        free(query);
    }
    uint8_t *left = malloc(GTM_BATCH * 64);
    while (!drained)
        gtm_turn(s, server, 1700000000u, 100, left, &drained);
    free(left);
    close(client);
    close(server);
}

/* Writes pipelined queries into `stream`, and returns their size. Usually one query is repeated, because C stops at
 * the first one that it declines. The end of the stream is damaged. */
static size_t pipeline(uint8_t *stream, size_t room, uint8_t **queries, const size_t *sizes, uint32_t count)
{
    size_t at = 0;
    uint32_t which = chance(count);
    for (uint32_t frames = 1 + chance(chance(4) ? 8 : 3000); frames--; which = chance(1000) ? which : chance(count)) {
        if (at + 2 + sizes[which] > room)
            break;
        stream[at] = (uint8_t)(sizes[which] >> 8), stream[at + 1] = (uint8_t)sizes[which];
        memcpy(stream + at + 2, queries[which], sizes[which]);
        at += 2 + sizes[which];
    }
    if (chance(2))
        stream[at - 1 - chance(at < 60 ? (uint32_t)at : 60)] = (uint8_t)chance(256);
    return chance(2) ? at : 1 + chance((uint32_t)at);
}

/* One event on a connection. Each query must get one response with its ID, sent or reported, or be reported itself. */
static void serve_stream(struct server *s, const uint8_t *stream, size_t size)
{
    static uint8_t replies[1 << 17];
    struct tcp_report *report = gtm_tcp(s);
    int ends[2], epoll = epoll_create1(0), from, small = 1, closed = !chance(10);
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) || write(ends[1], stream, size) != (ssize_t)size)
        abort();
    if (chance(2))
        setsockopt(ends[0], SOL_SOCKET, SO_SNDBUF, &small, sizeof small);
    if (closed)
        shutdown(ends[1], SHUT_RD);
    epoll_ctl(epoll, EPOLL_CTL_ADD, ends[0], &(struct epoll_event){.events = EPOLLIN, .data.fd = ends[0]});
    gtm_offload(s, ends[0], (const uint8_t *)"0123456789abcdef", chance(2) ? 4 : 16);
    gtm_serve(s, epoll, NULL, 0, 0, 0, NULL, &from);
    ssize_t got = read(ends[1], replies, sizeof replies);
    size_t written = got > 0 ? (size_t)got : 0, asked = 0, answered = 0;
    if (report->output_size)
        memcpy(replies + written, report->output, report->output_size);
    for (written += report->output_size; answered < written; asked += 2 + big_endian(stream + asked, 2)) {
        if (memcmp(stream + asked + 2, replies + answered + 2, 2))
            abort();
        answered += 2 + big_endian(replies + answered, 2);
    }
    if (answered != written || asked + report->input_size != size || report->activity_count != (written > 0) ||
        (report->input_size && memcmp(report->input, stream + asked, report->input_size)))
        abort();
    gtm_offload(s, ends[0], stream, 0);
    close(ends[0]), close(ends[1]), close(epoll);
}

int main(int argc, char **argv)
{
    size_t table_size, all, size;
    if (argc != 5)
        return 2;
    uint8_t *table = read_file(argv[1], &table_size), *file = read_file(argv[2], &all);
    uint32_t count = 0, rounds = (uint32_t)strtoul(argv[4], NULL, 10);
    state = strtoull(argv[3], NULL, 10) * 0x9E3779B97F4A7C15u + 1;
    uint8_t **queries = calloc(all / 2 + 1, sizeof *queries);
    size_t *sizes = calloc(all / 2 + 1, sizeof *sizes);
    for (size_t at = 0; at + 2 <= all; at += 2 + size) {
        size = (size_t)file[at] << 8 | file[at + 1];
        queries[count] = file + at + 2;
        sizes[count++] = size;
    }
    struct server *s = gtm_new(100000);
    struct rotation *rotation = malloc(sizeof *rotation + 3);
    rotation->at = 0;
    rotation->count = 3;
    memcpy(rotation->order, "\0\1\0", 3);
    for (uint32_t round = 0; round < rounds; round++) {
        gtm_secrets(s, (const uint8_t *)"node", 4, (const uint8_t *)"0123456789abcdef0123456789ABCDEF", 2, !chance(4),
                    chance(4) ? 0 : chance(1300));
        uint8_t *whole = damaged(table, table_size, round % 4 ? 3 : 0, &size);
        s->entries.limit = round % 2 ? 4000 : 1 << 20;
        gtm_take(s, whole, size, state);
        fill(s, rotation);
        limit(s);
        if (round % 64 == 0)
            flood(s, file, all);
        for (int i = 0; i < 300; i++) {
            uint32_t which = chance(count);
            uint8_t *query = damaged(queries[which], sizes[which], 3, &size);
            ask(s, query, size);
            free(query);
        }
        if (round % 16 == 0)
            serve(s, queries, sizes, count);
        for (int i = 0; i < 10; i++) {
            static uint8_t stream[65536];
            serve_stream(s, stream, pipeline(stream, sizeof stream, queries, sizes, count));
        }
        gtm_take(s, NULL, 0, 0);
        free(whole);
    }
    gtm_free(s);
    free(rotation);
    free(queries);
    free(sizes);
    free(file);
    free(table);
    return 0;
}

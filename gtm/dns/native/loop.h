/* SPDX-License-Identifier: Apache-2.0 */
/* Shared declarations of the compiled loop. loop.c receives and sends, answer.c answers or declines, query.c parses
 * queries, table.c reads an answer table, find.c searches it, render.c writes single records, entries.c caches the
 * answers that Python built, cookie.c checks cookies, rate_limit.c limits responses, and tcp.c serves connections.
 * This code never decides an answer. Unless the response is certain to equal that of gtm.dns.cache.response_cache,
 * it declines the query and Python answers it. It uses one thread and no globals. */
#ifndef GTM_LOOP_H
#define GTM_LOOP_H

#include <stddef.h>
#include <stdint.h>

#define EXPORT __attribute__((visibility("default")))

#define GTM_ABI 6
#define GTM_BATCH 64
#define GTM_GROUP 16 /* the queries of a batch whose memory accesses overlap */
#define GTM_MAX_QUERY 4096
#define GTM_MAX_REPLY 1232
#define GTM_MAX_LABELS 128
#define GTM_MAX_SECRETS 16
#define GTM_MAX_NSID 64
#define GTM_MAX_REMOVED 64
#define GTM_ACTIVITIES 1024
#define GTM_COUNTERS 8192
#define GTM_TYPES 66 /* types with their own counters; 0 counts all other types */

enum { NODE_CUT = 1, NODE_DNAME = 2, NODE_ALIAS = 4, NODE_WILDCARD = 8, NODE_STEERED = 16 };
enum { TYPE_A = 1, TYPE_NS = 2, TYPE_CNAME = 5, TYPE_SOA = 6, TYPE_PTR = 12, TYPE_MX = 15, TYPE_AAAA = 28,
       TYPE_SRV = 33, TYPE_DNAME = 39, TYPE_OPT = 41, TYPE_DS = 43, TYPE_SVCB = 64, TYPE_HTTPS = 65,
       TYPE_NXNAME = 128, TYPE_LAST = 248 };

#define NO_TTL UINT32_MAX
#define NO_NODE UINT32_MAX
#define DROPPED SIZE_MAX /* returned instead of a size if a rate limit drops the response */
#define SIPHASH_PADDING 8

struct node {           /* offsets are into the serialized table */
    uint32_t name, sets, steered, ttl, hash;
    uint16_t zone;
    uint8_t size, flags;
};

struct zone {
    const uint8_t *name; /* lower case */
    uint64_t hash;
    uint8_t size, has_cut_or_dname, ignores_subnet, missing, is_signed;
    uint8_t *soa;        /* the authority section that follows a question for the zone apex */
    uint16_t soa_size, ttl_at, pointers[8];
    uint8_t pointer_count;
    uint32_t soa_ttl;
};

struct table {
    const uint8_t *bytes;  /* owned by the caller */
    size_t size;
    uint64_t seed;
    struct node *nodes;
    struct zone *zones;
    uint32_t *node_slots, *zone_slots;
    uint32_t node_count, zone_count, node_mask, zone_mask, node_capacity, zone_capacity;
    uint32_t v4_count, v6_count;
    uint8_t has_signed;    /* some zone is signed, so signed answers are cached separately */
    uint32_t *v4_starts;
    /* The interval that holds the first address of each block of 2^v4_block_bits addresses, and then the last one. */
    uint32_t *v4_blocks, v4_block_bits;
    unsigned __int128 *v6_starts;
    uint16_t *v4_owners, *v6_owners;
    /* gtm.dns.geo.ranges.ClientLocalities.by_resolver. The count is 0 if the table has none. */
    uint32_t by_resolver_count;
    unsigned __int128 *by_resolver_starts;
    uint16_t *by_resolver;
};

struct address {
    uint8_t bytes[16];
    uint8_t size; /* 4 or 16 */
};

struct query {
    const uint8_t *wire;
    uint32_t size, end, name_size; /* `end`: the offset after the name */
    uint32_t labels;         /* without the root */
    uint8_t lower_name[256];
    uint8_t at[GTM_MAX_LABELS];
    uint64_t hash[GTM_MAX_LABELS]; /* of the name from label i on; hash[labels] is the root's */
    uint16_t qtype, limit;
    uint8_t has_opt, dnssec_ok, compact_ok, wants_nsid, has_keepalive, has_subnet, source;
    const uint8_t *subnet;   /* the option's data */
    uint32_t subnet_size;
    const uint8_t *cookie;
    uint32_t cookie_size;
    uint8_t server_cookie[16];
    uint8_t sends_cookie;    /* the response carries server_cookie */
    uint8_t trusted;         /* the cookie proves the source address */
    struct address client;   /* the client's address according to the subnet option */
    const struct zone *zone;
    uint32_t apex;           /* the label at which the zone's origin begins */
};

struct exchange {            /* one UDP query and its response */
    const uint8_t *query;
    uint8_t *reply;
    size_t query_size;
    size_t reply_size;       /* DROPPED, or 0 if Python must answer */
    struct address from;
};

struct rotation {            /* memory owned by Python: a position in a cycle of variants */
    uint32_t at, count;
    uint8_t order[];
};

struct variant {
    uint32_t counter;
    uint16_t size, answers, authorities, additionals;
    uint8_t flags, rcode;    /* flags: byte 2 of the header, without QR and RD */
    uint8_t body[];
};

struct entry {
    uint64_t key;
    struct rotation *rotation; /* NULL if there is only one variant */
    uint8_t *ede_option;       /* options appended to every response that has an OPT record */
    uint16_t ede_size;
    uint16_t count;
    uint8_t steered;
    struct variant *variants[];
};

struct entries {
    struct entry **slots;
    uint32_t mask, used;
    size_t bytes, limit;
};

/* In the order of ResponseKind and RateLimitAction in gtm.dns.responder.response_rate_limit. */
enum response_kind { RESPONSE_ANSWER, RESPONSE_NODATA, RESPONSE_NXDOMAIN, RESPONSE_REFERRAL, RESPONSE_ERROR,
                     RESPONSE_ALL, RESPONSE_KINDS };
enum action { ACTION_SEND, ACTION_SLIP, ACTION_DROP, ACTIONS };

struct rate_limits {
    uint32_t rates[RESPONSE_KINDS], slip, window, v4_prefix, v6_prefix;
    uint8_t hash_key[16];
};

struct charge {              /* the accounts that pay for one response */
    enum response_kind kind;
    uint64_t key, all_key;   /* of the accounts for `kind` and for RESPONSE_ALL; 0 if that kind has no limit */
};

/* What one call of gtm_serve did on TCP connections. */
struct tcp_report {
    const uint8_t *input, *output; /* the unanswered and unsent bytes of connection `fd`, if either size is not 0 */
    uint32_t input_size, output_size;
    int fd;
    uint32_t activity_count;
    struct activity { double at; int fd; } activities[GTM_ACTIVITIES]; /* each served connection's last answer */
};

struct server {
    struct table *table;
    struct entries entries;
    uint8_t nsid[GTM_MAX_NSID];
    uint8_t secrets[GTM_MAX_SECRETS][16];
    uint32_t nsid_size, secret_count, strict, nocookie_size; /* nocookie_size limits unverified clients */
    uint32_t now, monotonic; /* seconds on the wall clock and on the monotonic clock */
    struct limiter *limiter; /* NULL: no rate limits */
    struct tcp *tcp;         /* NULL: Python serves all connections */
    uint64_t failed_sends;
    uint64_t counters[GTM_COUNTERS];
    struct batch *batch;
    uint32_t removed_count;
    uint64_t removed[GTM_MAX_REMOVED]; /* hashes of removed names, whose address queries Python counts */
};

/* Counter indexes: three kinds of response by type, then the counters that Python assigns to entries. */
enum { COUNTER_STATIC = 0, COUNTER_NODATA = GTM_TYPES, COUNTER_NXDOMAIN = 2 * GTM_TYPES,
       COUNTER_FREE = 3 * GTM_TYPES };

/* query.c */
int read_query(struct query *q, const uint8_t *wire, size_t size, uint64_t seed);
int read_name(struct query *q, const uint8_t *wire, size_t size, uint64_t seed);
uint64_t hash_label(uint64_t above, const uint8_t *label, uint32_t size);

/* table.c */
struct reader { const uint8_t *at, *end; };
enum kind { KIND_BAD, KIND_NIL, KIND_BOOL, KIND_INT, KIND_BYTES, KIND_LIST, KIND_MAP };
enum kind read_head(struct reader *r, uint64_t *value);
int skip_item(struct reader *r);
struct table *table_read(const uint8_t *bytes, size_t size, uint64_t seed);
void table_free(struct table *t);

static inline uint64_t big_endian(const uint8_t *at, unsigned width)
{
    uint64_t value = 0;
    while (width--)
        value = value << 8 | *at++;
    return value;
}

static inline unsigned __int128 big_endian_128(const uint8_t *at)
{
    return (unsigned __int128)big_endian(at, 8) << 64 | big_endian(at + 8, 8);
}

static inline uint32_t node_hash(uint64_t name)
{
    return (uint32_t)(name >> 32);
}

static inline uint32_t node_slot(uint32_t hash, uint32_t zone)
{
    return (hash ^ zone * 0x9E3779B1u) * 0x85EBCA6Bu;
}

/* find.c */
struct zone *find_zone(const struct table *t, const struct query *q, uint32_t *label);
uint32_t find_node(const struct table *t, const struct query *q, uint32_t label, uint32_t zone);
void prefetch_nodes(const struct table *t, const struct query *queries, unsigned count);
int find_records(const struct table *t, uint32_t map, uint16_t type, struct reader *rrset);
uint32_t locate(const struct table *t, const struct address *a);
int is_located_by_resolver(const struct table *t, const struct address *a, uint8_t *min_scope);
uint8_t scope_of(const struct table *t, const struct address *a);

/* entries.c */
static inline uint64_t entry_key(uint32_t node, int wants_dnssec, uint16_t type, uint32_t locality)
{
    return (uint64_t)(wants_dnssec != 0) << 63 | (uint64_t)node << 32 | (uint64_t)type << 16 | locality;
}

struct entry *entry_find(const struct entries *e, uint64_t key);
int entry_add(struct entries *e, struct entry *added, size_t bytes);
void entries_clear(struct entries *e);

/* render.c: writes a response with one static record, up to its OPT record. Returns its size, or 0. */
size_t render_static(const struct table *t, const struct query *q, uint32_t zone, const struct node *node,
                     uint8_t *out);

/* cookie.c: writes the response's server cookie. Returns 1 if the query's cookie verifies the address. */
int check_cookie(const struct server *s, struct query *q, const struct address *from);

/* cookie.c: SipHash-2-4. It overwrites up to SIPHASH_PADDING bytes after the data. */
uint64_t siphash(const uint8_t key[16], uint8_t *data, size_t size);

/* rate_limit.c: identifies the accounts of a UDP response and prefetches them. It changes no account. */
struct charge prepare_charge(const struct limiter *l, const struct query *q, const struct address *from,
                             const uint8_t *reply, size_t size);

/* rate_limit.c: charges a UDP response and truncates it if it slips. Returns its size, or DROPPED. */
size_t limit_response(struct server *s, const struct query *q, const struct charge *c, uint8_t *reply, size_t size);

/* tcp.c: serves a readable descriptor. After TCP_UNFINISHED, Python must read the report before the next call. */
enum tcp_result { TCP_UNTOUCHED, TCP_SERVED, TCP_UNFINISHED };
enum tcp_result serve_connection(struct server *s, int fd, double now);
void clear_tcp_report(struct server *s);

/* answer.c: the size of a response over TCP, at most GTM_MAX_REPLY, or 0 if Python must answer */
size_t answer_tcp(struct server *s, const uint8_t *wire, size_t size, const struct address *from, uint8_t *out);

/* answer.c: answers up to GTM_GROUP UDP queries, with the same results as one after the other */
void answer_udp(struct server *s, struct exchange *exchanges, unsigned count);

#endif

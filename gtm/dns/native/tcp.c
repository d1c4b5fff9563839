/* SPDX-License-Identifier: Apache-2.0 */
/* Answers queries on TCP connections that have nothing buffered in Python (gtm.dns.transport.tcp). C keeps no data
 * of a connection between events. Python gets the input from the first partial or declined query on, and the output
 * that the socket did not take. Python also accepts, limits, times out and closes every connection. */
#include "loop.h"

#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

enum { MAX_DESCRIPTORS = 65536, BUFFER_SIZE = 65536 };

struct connection {
    struct address client; /* size 0: only Python serves this descriptor */
    uint16_t activity;     /* its index in the report, if the entry there has the same descriptor */
};

struct tcp {
    struct tcp_report report;
    struct connection connections[MAX_DESCRIPTORS];
    uint8_t input[BUFFER_SIZE], output[BUFFER_SIZE];
};

/* Turns TCP on. Returns the report that each gtm_serve rewrites, or NULL on failure. */
EXPORT struct tcp_report *gtm_tcp(struct server *s)
{
    if (!s->tcp && !(s->tcp = calloc(1, sizeof *s->tcp)))
        return NULL;
    return &s->tcp->report;
}

/* Lets C serve a connection from this client address. An empty address withdraws the connection. */
EXPORT void gtm_offload(struct server *s, int fd, const uint8_t *address, size_t size)
{
    if (!s->tcp || fd < 0 || fd >= MAX_DESCRIPTORS)
        return;
    struct address *client = &s->tcp->connections[fd].client;
    client->size = size == 4 || size == 16 ? (uint8_t)size : 0;
    memcpy(client->bytes, address, client->size);
}

void clear_tcp_report(struct server *s)
{
    if (s->tcp)
        s->tcp->report.activity_count = s->tcp->report.input_size = s->tcp->report.output_size = 0;
}

static void record_activity(struct tcp_report *report, struct connection *connection, int fd, double now)
{
    if (connection->activity >= report->activity_count || report->activities[connection->activity].fd != fd)
        connection->activity = (uint16_t)report->activity_count++;
    report->activities[connection->activity] = (struct activity){.at = now, .fd = fd};
}

/* Answers the queries at the start of the input, in order. Returns the number of bytes that it consumed. */
static size_t answer_queries(struct server *s, const struct address *client, size_t received, size_t *written)
{
    const uint8_t *input = s->tcp->input;
    uint8_t *output = s->tcp->output;
    size_t at = 0;
    while (received - at >= 2 && *written + 2 + GTM_MAX_REPLY <= BUFFER_SIZE) {
        size_t length = (size_t)big_endian(input + at, 2);
        if (length > received - at - 2)
            break;
        size_t size = answer_tcp(s, input + at + 2, length, client, output + *written + 2);
        if (!size)
            break;
        output[*written] = (uint8_t)(size >> 8);
        output[*written + 1] = (uint8_t)size;
        *written += 2 + size;
        at += 2 + length;
    }
    return at;
}

enum tcp_result serve_connection(struct server *s, int fd, double now)
{
    struct tcp *tcp = s->tcp;
    if (!tcp || fd < 0 || fd >= MAX_DESCRIPTORS || !tcp->connections[fd].client.size ||
        tcp->report.activity_count == GTM_ACTIVITIES)
        return TCP_UNTOUCHED;
    /* After the end of the stream or an error, the socket stays ready and Python closes it. */
    ssize_t received = recv(fd, tcp->input, BUFFER_SIZE, MSG_DONTWAIT);
    if (received <= 0)
        return TCP_UNTOUCHED;
    size_t written = 0, sent = 0;
    size_t consumed = answer_queries(s, &tcp->connections[fd].client, (size_t)received, &written);
    if (written) {
        record_activity(&tcp->report, &tcp->connections[fd], fd, now);
        ssize_t result = send(fd, tcp->output, written, MSG_DONTWAIT | MSG_NOSIGNAL);
        sent = result > 0 ? (size_t)result : 0;
    }
    if (consumed == (size_t)received && sent == written)
        return TCP_SERVED;
    tcp->report.fd = fd;
    tcp->report.input = tcp->input + consumed;
    tcp->report.input_size = (uint32_t)((size_t)received - consumed);
    tcp->report.output = tcp->output + sent;
    tcp->report.output_size = (uint32_t)(written - sent);
    return TCP_UNFINISHED;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* The min-cost flow solver in C. It takes the same steps as gtm/routing/optimizer/min_cost_flow.py, which explains the
 * algorithm, and returns the same flows. It has no global state and does no IO. */
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#define GTM_ABI 1
#define INFINITE ((int64_t)1 << 60)

struct instance { /* gtm.routing.flow_instance.FlowSolverInput, with matrices in row-major order */
    int64_t sources, clusters, steps, unserved_cost, over_cap_cost, settled_discount;
    const int64_t *supply, *cost, *step_widths, *step_costs;
    const int64_t *soft_caps, *settled_flows; /* or NULL */
};

struct solver {
    const struct instance *in;
    int64_t count; /* the clusters, plus one column for unserved load */
    int64_t *flow, *next_unit_cost, *last_unit_cost; /* by source, then by cluster */
    int64_t *detour, *detour_source; /* by cluster, then by cluster */
    int64_t *excess, *room, *price, *step;
    int64_t *costs, *next, *predecessor, *improved; /* working state of shortest_paths */
};

struct arc { int64_t flow, settled, soft_cap; };

static struct arc arc_of(const struct solver *s, int64_t i, int64_t j) {
    const struct instance *in = s->in;
    struct arc arc = {s->flow[i * s->count + j], 0, INFINITE};
    if (j < in->clusters) {
        if (in->soft_caps) arc.soft_cap = in->soft_caps[i * in->clusters + j];
        if (in->settled_flows) arc.settled = in->settled_flows[i * in->clusters + j];
        if (arc.settled > arc.soft_cap) arc.settled = arc.soft_cap;
    }
    return arc;
}

/* Returns how many units an arc can gain before its unit cost rises. */
static int64_t room_of(struct arc arc) {
    if (arc.flow < arc.settled) return arc.settled - arc.flow;
    return arc.flow < arc.soft_cap ? arc.soft_cap - arc.flow : INFINITE;
}

/* Returns how many units an arc can lose before its unit saving falls. */
static int64_t removable_of(struct arc arc) {
    if (arc.flow <= arc.settled) return arc.flow;
    return arc.flow <= arc.soft_cap ? arc.flow - arc.settled : arc.flow - arc.soft_cap;
}

/* Adds flow to the arc from source i to cluster j, and updates its unit costs. */
static void add(struct solver *s, int64_t i, int64_t j, int64_t units) {
    const struct instance *in = s->in;
    int64_t at = i * s->count + j, base = in->unserved_cost - in->step_costs[0];
    s->flow[at] += units;
    if (j < in->clusters) {
        base = in->cost[i * in->clusters + j];
        if (base < 0) base = INFINITE;
    }
    struct arc arc = arc_of(s, i, j);
    int64_t discounted = base - in->settled_discount, penalized = base + in->over_cap_cost;
    s->next_unit_cost[at] = arc.flow < arc.settled ? discounted : arc.flow < arc.soft_cap ? base : penalized;
    s->last_unit_cost[at] = arc.flow <= arc.settled ? discounted : arc.flow <= arc.soft_cap ? base : penalized;
}

/* Puts the supply of source i on its cheapest arcs, ignoring cluster limits. */
static void fill(struct solver *s, int64_t i) {
    const int64_t *next_unit_cost = s->next_unit_cost + i * s->count;
    for (int64_t remaining = s->in->supply[i]; remaining > 0;) {
        int64_t nearest = 0;
        for (int64_t j = 1; j < s->count; j++)
            if (next_unit_cost[j] < next_unit_cost[nearest]) nearest = j;
        int64_t units = room_of(arc_of(s, i, nearest));
        if (units > remaining) units = remaining;
        add(s, i, nearest, units);
        s->excess[nearest] += units;
        remaining -= units;
    }
}

/* Assigns excess units of cluster a to the current step of cluster b, which advances when full. */
static void place(struct solver *s, int64_t a, int64_t b, int64_t units) {
    const struct instance *in = s->in;
    s->excess[a] -= units;
    s->room[b] -= units;
    while (!s->room[b]) {
        if (++s->step[b] >= in->steps) {
            s->price[b] = s->room[b] = INFINITE;
        } else {
            s->price[b] = in->step_costs[s->step[b]] - in->step_costs[0];
            s->room[b] = b < in->clusters ? in->step_widths[b * in->steps + s->step[b]] : 0;
        }
    }
}

/* Recomputes the cheapest moves from cluster a, over all sources with flow there. */
static void refresh(struct solver *s, int64_t a) {
    int64_t *detour = s->detour + a * s->count, *detour_source = s->detour_source + a * s->count;
    for (int64_t b = 0; b < s->count; b++) detour[b] = INT64_MAX;
    int has_flow = 0;
    for (int64_t i = 0; i < s->in->sources; i++) {
        if (!s->flow[i * s->count + a]) continue;
        const int64_t *next_unit_cost = s->next_unit_cost + i * s->count;
        const int64_t last_unit_cost = s->last_unit_cost[i * s->count + a];
        for (int64_t b = 0; b < s->count; b++) {
            int64_t cost = next_unit_cost[b] - last_unit_cost;
            if (cost < detour[b]) {
                detour[b] = cost;
                detour_source[b] = i;
            }
        }
        has_flow = 1;
    }
    for (int64_t b = 0; !has_flow && b < s->count; b++) detour[b] = INFINITE;
}

/* Finds the cheapest path from cluster a to each cluster (Bellman-Ford). */
static void shortest_paths(struct solver *s, int64_t a) {
    int64_t count = s->count, size = count * (int64_t)sizeof(int64_t), improved = 1;
    for (int64_t b = 0; b < count; b++) {
        s->costs[b] = INFINITE;
        s->predecessor[b] = a;
    }
    s->costs[a] = 0;
    s->improved[0] = a;
    while (improved) {
        memcpy(s->next, s->costs, size);
        for (int64_t at = 0; at < improved; at++) {
            int64_t from = s->improved[at], cost = s->costs[from];
            const int64_t *detour = s->detour + from * count;
            for (int64_t b = 0; b < count; b++)
                if (cost + detour[b] < s->next[b]) {
                    s->next[b] = cost + detour[b];
                    s->predecessor[b] = from;
                }
        }
        improved = 0;
        for (int64_t b = 0; b < count; b++)
            if (s->next[b] < s->costs[b]) s->improved[improved++] = b;
        memcpy(s->costs, s->next, size);
    }
}

/* Moves as much excess of cluster a as one shortest path can carry to a step with room. */
static void augment(struct solver *s, int64_t a) {
    shortest_paths(s, a);
    int64_t last = 0;
    for (int64_t b = 1; b < s->count; b++)
        if (s->costs[b] + s->price[b] < s->costs[last] + s->price[last]) last = b;
    int64_t units = s->excess[a] < s->room[last] ? s->excess[a] : s->room[last];
    for (int64_t b = last; b != a; b = s->predecessor[b]) {
        int64_t from = s->predecessor[b], i = s->detour_source[from * s->count + b];
        int64_t removable = removable_of(arc_of(s, i, from)), room = room_of(arc_of(s, i, b));
        if (removable < units) units = removable;
        if (room < units) units = room;
    }
    int64_t *touched = s->improved;
    memset(touched, 0, s->count * sizeof(int64_t));
    for (int64_t b = last; b != a; b = s->predecessor[b]) {
        int64_t from = s->predecessor[b], i = s->detour_source[from * s->count + b];
        add(s, i, from, -units);
        add(s, i, b, units);
        touched[from] = 1;
        for (int64_t j = 0; j < s->count; j++) touched[j] |= s->flow[i * s->count + j] > 0;
    }
    for (int64_t b = 0; b < s->count; b++)
        if (touched[b]) refresh(s, b);
    place(s, a, last, units);
}

__attribute__((visibility("default"))) int gtm_flow_abi(void) { return GTM_ABI; }

/* Writes the flows, with one row per source. Returns 0, or -1 if it runs out of memory. */
__attribute__((visibility("default"))) int gtm_flow(const struct instance *in, int64_t *flows) {
    int64_t count = in->clusters + 1, arcs = in->sources * count;
    int64_t *memory = calloc(3 * arcs + 2 * count * count + 8 * count, sizeof(int64_t));
    if (!memory) return -1;
    struct solver s = {
        .in = in, .count = count, .flow = memory, .next_unit_cost = memory + arcs, .last_unit_cost = memory + 2 * arcs};
    int64_t *rest = memory + 3 * arcs;
    s.detour = rest, s.detour_source = rest + count * count, rest += 2 * count * count;
    int64_t **vectors[] = {&s.excess, &s.room, &s.price, &s.step, &s.costs, &s.next, &s.predecessor, &s.improved};
    for (int n = 0; n < 8; n++) *vectors[n] = rest + n * count;
    for (int64_t i = 0; i < in->sources; i++) {
        for (int64_t j = 0; j < count; j++) add(&s, i, j, 0);
        fill(&s, i);
    }
    for (int64_t a = 0; a < count; a++) s.room[a] = a < in->clusters ? in->step_widths[a * in->steps] : INFINITE;
    for (int64_t a = 0; a < count; a++) {
        place(&s, a, a, s.excess[a] < s.room[a] ? s.excess[a] : s.room[a]);
        refresh(&s, a);
    }
    for (int64_t a = 0; a < count; a++)
        while (s.excess[a]) augment(&s, a);
    for (int64_t i = 0; i < in->sources; i++)
        memcpy(flows + i * in->clusters, s.flow + i * count, in->clusters * sizeof(int64_t));
    free(memory);
    return 0;
}

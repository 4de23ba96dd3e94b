// Shows what two bugs of cowsql's Raft library 0.22.1 do to clients. See README.md.
//
// It uses only the library: its raft_apply() API, and its test fixture for the network and the disks. The state machine
// is a string to which each write appends one character. The exit code is 1 if an acknowledged write is missing
// from the state of a leader.
#include <limits.h>
#include <raft.h>
#include <raft/fixture.h>
#include <stdlib.h>
#include <string.h>

enum { MAX_SERVERS = 5, STATE_BYTES = 64 };

static struct raft_fixture cluster;
static struct raft_fsm machines[MAX_SERVERS];
static char states[MAX_SERVERS][STATE_BYTES];
static char acknowledged[STATE_BYTES];

static struct raft *server(raft_id id) { return raft_fixture_get(&cluster, id - 1); }
static void pass_ms(unsigned ms) { raft_fixture_step_until_elapsed(&cluster, ms); }

static int apply(struct raft_fsm *fsm, const struct raft_buffer *command, void **result) {
    strcat(fsm->data, command->base);
    *result = NULL;
    return 0;
}

static int take_snapshot(struct raft_fsm *fsm, struct raft_buffer *buffers[], unsigned *count) {
    *buffers = raft_malloc(sizeof **buffers);
    **buffers = (struct raft_buffer){memcpy(raft_malloc(STATE_BYTES), fsm->data, STATE_BYTES), STATE_BYTES};
    *count = 1;
    return 0;
}

static int restore(struct raft_fsm *fsm, struct raft_buffer *snapshot) {
    memcpy(fsm->data, snapshot->base, STATE_BYTES);
    raft_free(snapshot->base);
    return 0;
}

static void ignore_trace(struct raft_tracer *tracer, int type, const void *info) { (void)tracer, (void)type, (void)info; }

static void start(unsigned servers, unsigned voters) {
    struct raft_configuration configuration;
    raft_fixture_init(&cluster);
    for (unsigned i = 0; i < servers; i++) {
        machines[i] = (struct raft_fsm){.version = 1, .data = states[i], .apply = apply, .snapshot = take_snapshot, .restore = restore};
        raft_fixture_grow(&cluster, &machines[i]);
        raft_set_pre_vote(server(i + 1), true);
        if (!getenv("LIBRAFT_TRACE")) server(i + 1)->tracer->emit = ignore_trace;
    }
    raft_fixture_configuration(&cluster, voters, &configuration);
    raft_fixture_bootstrap(&cluster, &configuration);
    raft_fixture_start(&cluster);
    pass_ms(2000);  // the fixture gives server 1 the shortest election timeout
}

static void on_applied(struct raft_apply *request, int status, void *result) {
    (void)result;
    if (status == 0) strcat(acknowledged, request->data);
}

static void write_value(raft_id id, const char *value) {
    struct raft_apply *request = calloc(1, sizeof *request);
    struct raft_buffer command = {strcpy(raft_calloc(1, 8), value), 8};
    request->data = (void *)value;
    raft_apply(server(id), request, &command, 1, on_applied);
    pass_ms(200);
}

static void promote(raft_id leader, raft_id id) {
    raft_assign(server(leader), calloc(1, sizeof(struct raft_change)), id, RAFT_VOTER, NULL);
    pass_ms(300);
}

static void transfer(raft_id leader, raft_id id) {
    raft_transfer(server(leader), calloc(1, sizeof(struct raft_transfer)), id, NULL);
    pass_ms(500);
}

// Cuts the links between the servers whose digits are in `side` and all others, and restores all other links.
static void partition(const char *side) {
    for (unsigned i = 0; i < raft_fixture_n(&cluster); i++) {
        for (unsigned j = 0; j < raft_fixture_n(&cluster); j++) {
            if (i == j) continue;
            if (!strchr(side, '1' + i) != !strchr(side, '1' + j)) raft_fixture_saturate(&cluster, i, j);
            else raft_fixture_desaturate(&cluster, i, j);
        }
    }
}

static void wrong_configuration_index(void) {
    start(5, 3);
    partition("3");  // server 3 later receives these three entries in one message
    write_value(1, "a");
    promote(1, 4);
    promote(1, 5);
    partition("");
    pass_ms(500);
    transfer(1, 3);
    // The role is invalid for a voter, but that is checked after whether a change is in progress.
    int error = raft_assign(server(3), calloc(1, sizeof(struct raft_change)), 5, RAFT_VOTER, NULL);
    if (error == RAFT_CANTCHANGE) printf("server 3 leads and refuses changes: %s\n", raft_strerror(error));

    raft_set_snapshot_threshold(server(3), 4);  // the defaults need about 3,000 writes
    raft_set_snapshot_trailing(server(3), 1);
    partition("2");  // server 2 later receives a snapshot from server 3
    for (int i = 0; i < 12; i++) write_value(3, ".");
    partition("");
    pass_ms(1000);
    transfer(3, 2);

    partition("23");  // two of five voters
    pass_ms(3000);
    write_value(2, "X");
    for (raft_id id = 1; id <= 5; id++)
        if (id != 2 && raft_state(server(id)) == RAFT_LEADER) write_value(id, "Y");
    pass_ms(500);
}

static void election_without_a_term(void) {
    start(2, 1);
    write_value(1, "a");
    raft_fixture_set_disk_latency(&cluster, 0, INT_MAX);
    write_value(1, "X");  // reaches the stand-by's disk, but never the leader's

    struct raft_io *io = server(1)->io;  // a crash: only the disk remains
    states[0][0] = '\0';
    raft_fixture_set_disk_latency(&cluster, 0, 10);
    raft_init(server(1), io, &machines[0], 1, "1");
    raft_start(server(1));

    write_value(1, "Y");
    promote(1, 2);
    transfer(1, 2);
    write_value(2, "b");
    pass_ms(500);
}

int main(int argc, char **argv) {
    if (argc == 2 && strcmp(argv[1], "index") == 0) {
        wrong_configuration_index();
    } else if (argc == 2 && strcmp(argv[1], "term") == 0) {
        election_without_a_term();
    } else {
        fprintf(stderr, "usage: %s index|term\n", argv[0]);
        return 2;
    }
    bool lost = false;
    printf("acknowledged: %s\n", acknowledged);
    for (raft_id id = 1; id <= raft_fixture_n(&cluster); id++) {
        bool leads = raft_state(server(id)) == RAFT_LEADER;
        printf("server %llu:     %s%s\n", id, states[id - 1], leads ? " (leader)" : "");
        lost |= leads && strspn(acknowledged, states[id - 1]) < strlen(acknowledged);
    }
    return lost;
}

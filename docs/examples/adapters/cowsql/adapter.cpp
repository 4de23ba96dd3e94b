// Connects cowsql's Raft library (0.22.1) to raftstorm's simulator (docs/internals/node-protocol.md), through raft_step().
//
// Updates are handled as in the library's own driver (legacy.c): the term and vote are durable before any message
// leaves, entries and snapshots are written asynchronously, and entries are applied as soon as they are committed.
//
// With --guarded, a message carries at most one entry, which avoids the first bug of docs/findings/cowsql/README.md.
#include <algorithm>
#include <cstring>
#include <deque>
#include <iostream>
#include <map>
#include <optional>
#include <utility>

#include <nlohmann/json.hpp>

// The header's size assertions declare types inside sizeof, which only C allows.
#define static_assert(...) static_assert(true)
extern "C" {
#include <raft.h>
}
#undef static_assert
static_assert(RAFT_VERSION_NUMBER == 2201, "needs raft.h 0.22.1: other versions differ in who frees what");

using json = nlohmann::json;

static bool guarded = false;
constexpr unsigned TICK_MS = 10;
constexpr char BASE64[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

static std::string toBase64(const std::string &bytes) {
    std::string text;
    unsigned bits = 0, count = 0;
    for (unsigned char byte : bytes) {
        bits = bits << 8 | byte;
        for (count += 8; count >= 6; count -= 6) text += BASE64[bits >> (count - 6) & 63];
    }
    if (count) text += BASE64[bits << (6 - count) & 63];
    return text.append(-text.size() % 4, '=');
}

static std::string fromBase64(const std::string &text) {
    std::string bytes;
    unsigned bits = 0, count = 0;
    for (char digit : text.substr(0, text.find('='))) {
        bits = bits << 6 | (strchr(BASE64, digit) - BASE64);
        if ((count += 6) >= 8) bytes += char(bits >> (count -= 8));
    }
    return bytes;
}

// Conversions between the protocol's objects and the library's. Commands and snapshot data stay in base64.

static const char *address(raft_id id) {
    static std::map<raft_id, std::string> addresses;
    return addresses.emplace(id, std::to_string(id)).first->second.c_str();
}

static raft_buffer toBuffer(const std::string &text) {
    return {memcpy(raft_malloc(text.size() + 1), text.data(), text.size()), text.size()};
}

static std::string fromBuffer(const raft_buffer &buffer) { return {static_cast<char *>(buffer.base), buffer.len}; }

static raft_configuration toConfiguration(const json &members) {
    raft_configuration configuration;
    raft_configuration_init(&configuration);
    for (raft_id id : members["voters"]) raft_configuration_add(&configuration, id, address(id), RAFT_VOTER);
    for (raft_id id : members["learners"]) raft_configuration_add(&configuration, id, address(id), RAFT_STANDBY);
    return configuration;
}

static json fromConfiguration(const raft_configuration &configuration) {
    json members = {{"voters", json::array()}, {"learners", json::array()}};
    for (unsigned i = 0; i < configuration.n; i++) {
        const raft_server &server = configuration.servers[i];
        members[server.role == RAFT_VOTER ? "voters" : "learners"].push_back(server.id);
    }
    return members;
}

static raft_snapshot_metadata toMetadata(const json &snapshot) {
    return {snapshot["index"], snapshot["term"], toConfiguration(snapshot["configuration"]), snapshot["configuration_index"]};
}

static json fromSnapshot(const raft_snapshot_metadata &metadata, const raft_buffer &data) {
    return {{"index", metadata.index}, {"term", metadata.term}, {"configuration", fromConfiguration(metadata.configuration)},
            {"configuration_index", metadata.configuration_index}, {"data", fromBuffer(data)}};
}

static json fromEntry(const raft_entry &entry, raft_index index) {
    json result = {{"index", index}, {"term", entry.term}, {"kind", "noop"}};
    if (entry.type == RAFT_COMMAND) {
        result.update({{"kind", "command"}, {"data", fromBuffer(entry.buf)}});
    } else if (entry.type == RAFT_CHANGE) {
        raft_configuration configuration;
        raft_configuration_decode(&entry.buf, &configuration);
        result.update({{"kind", "configuration"}, {"configuration", fromConfiguration(configuration)}});
        raft_configuration_close(&configuration);
    }
    return result;
}

// Entries for one event. Whoever consumes them frees their `batch`, so that is a token and the payloads are owned here.
struct Entries {
    std::vector<raft_entry> items;
    void *batch;

    explicit Entries(const json &entries) : batch(entries.empty() ? nullptr : raft_malloc(1)) {
        for (const json &entry : entries) {
            raft_entry item{entry["term"], entry["kind"] == "command" ? RAFT_COMMAND : RAFT_BARRIER, {}, batch};
            if (entry["kind"] == "configuration") {
                raft_configuration configuration = toConfiguration(entry["configuration"]);
                item.type = RAFT_CHANGE;
                raft_configuration_encode(&configuration, &item.buf);
                raft_configuration_close(&configuration);
            } else {
                item.buf = toBuffer(entry.value("data", ""));
            }
            items.push_back(item);
        }
    }
    Entries(const Entries &) = delete;
    ~Entries() {
        for (raft_entry &item : items) raft_free(item.buf.base);
    }
};

// Calls `visit` with the scalar fields of a message, for encoding and decoding alike. The term comes first.
template <class Visit> static void visitFields(raft_message &message, Visit visit) {
    switch (message.type) {
    case RAFT_REQUEST_VOTE: {
        auto &m = message.request_vote;
        return visit(m.term, m.version, m.candidate_id, m.last_log_index, m.last_log_term, m.disrupt_leader, m.pre_vote);
    }
    case RAFT_REQUEST_VOTE_RESULT: {
        auto &m = message.request_vote_result;
        return visit(m.term, m.version, m.vote_granted, m.pre_vote);
    }
    case RAFT_APPEND_ENTRIES: {
        auto &m = message.append_entries;
        return visit(m.term, m.version, m.prev_log_index, m.prev_log_term, m.leader_commit, m.n_entries);
    }
    case RAFT_APPEND_ENTRIES_RESULT: {
        auto &m = message.append_entries_result;
        return visit(m.term, m.version, m.rejected, m.last_log_index);
    }
    case RAFT_INSTALL_SNAPSHOT: {
        auto &m = message.install_snapshot;
        return visit(m.term, m.version, m.last_index, m.last_term, m.conf_index);
    }
    case RAFT_TIMEOUT_NOW: {
        auto &m = message.timeout_now;
        return visit(m.term, m.version, m.last_log_index, m.last_log_term);
    }
    }
}

static json summarize(const raft_message &message) {
    switch (message.type) {
    case RAFT_REQUEST_VOTE: {
        auto &m = message.request_vote;
        return {{"kind", m.pre_vote ? "pre_vote" : "vote"}, {"index", m.last_log_index}, {"log_term", m.last_log_term}};
    }
    case RAFT_REQUEST_VOTE_RESULT: {
        auto &m = message.request_vote_result;
        return {{"kind", m.pre_vote ? "pre_vote_response" : "vote_response"}, {"reject", !m.vote_granted}};
    }
    case RAFT_APPEND_ENTRIES: {
        auto &m = message.append_entries;
        return {{"kind", "append"}, {"index", m.prev_log_index}, {"log_term", m.prev_log_term}, {"entries", m.n_entries},
                {"commit", m.leader_commit}};
    }
    case RAFT_APPEND_ENTRIES_RESULT: {
        auto &m = message.append_entries_result;
        return {{"kind", "append_response"}, {"reject", m.rejected != 0}, {"index", m.last_log_index}};
    }
    case RAFT_INSTALL_SNAPSHOT: {
        auto &m = message.install_snapshot;
        return {{"kind", "snapshot"}, {"index", m.last_index}, {"log_term", m.last_term}};
    }
    default:
        return {{"kind", "timeout_now"}};
    }
}

class Node {
  public:
    explicit Node(raft_id id) { raft_init(&core, nullptr, nullptr, id, address(id)); }
    Node(const Node &) = delete;
    ~Node() { raft_close(&core, nullptr); }

    json handle(const json &request) {
        const json &type = request["type"];
        int error = 0;
        if (type == "start") start(request);
        else if (type == "tick") tick();
        else if (type == "message") receive(request["from"], json::parse(fromBase64(request["data"])));
        else if (type == "synced") synced(request["sync"]);
        else if (type == "snapshot") takeSnapshot(request["snapshot"], request["compact_to"]);
        else if (type == "propose") error = submit({{"kind", "command"}, {"data", request["data"]}});
        else if (type == "change_membership") error = changeMembership(request["changes"][0]);
        else if (type == "transfer") error = transfer(request["to"]);
        else return {{"error", "unknown request"}};
        json response = {{"outputs", std::exchange(outputs, json::array())}};
        if (error) response["refused"] = raft_strerror(error);
        return response;
    }

  private:
    struct Write {
        uint64_t sync;
        json entries;
        std::optional<raft_snapshot_metadata> snapshot;
    };

    raft core{};
    std::map<raft_index, json> log;  // the library keeps only the terms of entries
    json snapshot;
    raft_index applied = 0;
    raft_time now = 0;
    std::deque<Write> pendingWrites;
    uint64_t lastSync = 0, pendingVoteSync = 0;
    bool requestIsStale = false;
    json outputs = json::array(), reportedState;

    void start(const json &request) {
        unsigned electionMs = unsigned(request["election_ticks"]) * TICK_MS;
        raft_seed(&core, unsigned(uint64_t(request["seed"])));
        raft_set_election_timeout(&core, electionMs);
        raft_set_heartbeat_timeout(&core, unsigned(request["heartbeat_ticks"]) * TICK_MS);
        raft_set_install_snapshot_timeout(&core, 3 * electionMs);
        raft_set_max_inflight_entries(&core, guarded ? 1 : unsigned(request["max_inflight"]));
        raft_set_pre_vote(&core, true);

        raft_snapshot_metadata metadata{};
        snapshot = request["snapshot"];
        if (!snapshot.is_null()) metadata = toMetadata(snapshot);
        applied = metadata.index;
        for (const json &entry : request["entries"]) log[entry["index"]] = entry;
        raft_term term = request["hard_state"]["term"];
        raft_id vote = request["hard_state"]["vote"];
        // A sole voter elects itself within RAFT_START, so the recovered state is reported first.
        json recovered = {{"term", term}, {"vote", vote}, {"role", "follower"}, {"commit", applied}, {"last_index", applied + log.size()}};
        outputs.push_back({{"state", recovered}});

        Entries entries(request["entries"]);
        raft_event event{.type = RAFT_START};
        event.start = {term, vote, applied ? &metadata : nullptr, applied + 1, entries.items.data(), unsigned(log.size())};
        mustStep(event);
        raft_free(entries.batch);
    }

    void tick() {
        now += TICK_MS;
        if (now >= raft_timeout(&core)) mustStep({.type = RAFT_TIMEOUT});
    }

    void receive(raft_id sender, const json &wire) {
        raft_message message{wire["type"], sender, address(sender)};
        visitFields(message, [&, next = wire["fields"].begin()](auto &...fields) mutable { (next++->get_to(fields), ...); });
        Entries entries(wire.value("entries", json::array()));
        if (message.type == RAFT_APPEND_ENTRIES) message.append_entries.entries = entries.items.data();
        if (message.type == RAFT_INSTALL_SNAPSHOT) {
            message.install_snapshot.conf = toConfiguration(wire["configuration"]);
            message.install_snapshot.data = toBuffer(wire["data"]);
        }
        raft_event event{.type = RAFT_RECEIVE};
        event.receive.message = &message;
        requestIsStale = wire["fields"][0] < raft_current_term(&core);
        mustStep(event);
        requestIsStale = false;
    }

    void synced(uint64_t sync) {
        if (sync >= pendingVoteSync) pendingVoteSync = 0;
        while (!pendingWrites.empty() && pendingWrites.front().sync <= sync) {
            Write write = std::move(pendingWrites.front());
            pendingWrites.pop_front();
            if (write.snapshot) {
                raft_event event{.type = RAFT_PERSISTED_SNAPSHOT};
                event.persisted_snapshot = {*write.snapshot, 0, true};
                mustStep(event);
            }
            raft_event event{.type = RAFT_PERSISTED_ENTRIES};
            for (const json &entry : write.entries) {  // only those that have not been replaced since
                auto current = log.find(entry["index"]);
                if (current == log.end() || current->second["term"] != entry["term"]) break;
                event.persisted_entries.index = current->first;
            }
            if (event.persisted_entries.index) mustStep(event);
        }
    }

    void takeSnapshot(const json &taken, raft_index compactTo) {
        snapshot = taken;
        log.erase(log.begin(), log.upper_bound(compactTo));
        raft_event event{.type = RAFT_SNAPSHOT};
        event.snapshot = {toMetadata(snapshot), unsigned(raft_index(snapshot["index"]) - compactTo)};
        mustStep(event);
    }

    int submit(json entry) {
        entry["term"] = raft_current_term(&core);
        Entries entries(json::array({entry}));
        raft_event event{.type = RAFT_SUBMIT};
        event.submit = {entries.items.data(), 1};
        int error = step(event);
        if (error) raft_free(entries.batch);
        return error;
    }

    int changeMembership(const json &change) {
        json members = fromConfiguration(core.configuration);
        for (json &ids : members) ids.erase(std::remove(ids.begin(), ids.end(), change["node"]), ids.end());
        if (change["type"] != "remove") members[change["type"] == "add_voter" ? "voters" : "learners"].push_back(change["node"]);
        return submit({{"kind", "configuration"}, {"configuration", members}});
    }

    int transfer(raft_id to) {
        raft_event event{.type = RAFT_TRANSFER};
        event.transfer.server_id = to;
        return step(event);
    }

    void mustStep(raft_event event) {
        if (int error = step(event)) {
            std::cerr << "raft_step failed: " << raft_strerror(error) << std::endl;
            abort();
        }
    }

    // Passes one event to the library and reports its update as an output. Returns the library's error code.
    int step(raft_event event) {
        raft_update update;
        event.time = now;
        if (int error = raft_step(&core, &event, &update)) return error;
        json output = json::object();
        persist(update, output);
        for (unsigned i = 0; update.flags & RAFT_UPDATE_MESSAGES && i < update.messages.n; i++)
            output[pendingVoteSync ? "messages_after_sync" : "messages"].push_back(encode(update.messages.batch[i]));
        std::vector<json> changes;
        while (applied < raft_commit_index(&core)) {
            const json &entry = log.at(++applied);
            output["committed"].push_back(entry);
            if (entry["kind"] == "configuration") changes.push_back(entry);
        }
        if (json current = state(); !output.empty() || current != reportedState) {
            output["state"] = reportedState = current;
            outputs.push_back(std::move(output));
        }
        for (const json &entry : changes) {
            raft_event applying{.type = RAFT_CONFIGURATION};
            applying.configuration = {entry["index"], toConfiguration(entry["configuration"])};
            mustStep(applying);
        }
        return 0;
    }

    // Adds the update's writes to the output.
    void persist(const raft_update &update, json &output) {
        Write write{lastSync + 1};
        if (update.flags & RAFT_UPDATE_SNAPSHOT) {
            write.snapshot = update.snapshot.metadata;
            output["snapshot"] = snapshot = fromSnapshot(update.snapshot.metadata, update.snapshot.chunk);
            raft_free(update.snapshot.chunk.base);
            applied = update.snapshot.metadata.index;
            log.clear();
        }
        if (update.flags & RAFT_UPDATE_ENTRIES) {
            raft_index first = update.entries.index;
            log.erase(log.lower_bound(first), log.end());
            for (unsigned i = 0; i < update.entries.n; i++)
                write.entries.push_back(log[first + i] = fromEntry(update.entries.batch[i], first + i));
            raft_free(update.entries.batch[0].batch);
            output["entries"] = write.entries;
        }
        if (update.flags & (RAFT_UPDATE_CURRENT_TERM | RAFT_UPDATE_VOTED_FOR)) {
            output["hard_state"] = {{"term", raft_current_term(&core)}, {"vote", raft_voted_for(&core)}};
            pendingVoteSync = write.sync;
        }
        if (!output.empty()) {
            output["sync"] = lastSync = write.sync;
            pendingWrites.push_back(std::move(write));
        }
    }

    // The library leaves it to its driver to attach entries and snapshots.
    json encode(raft_message message) {
        // 0.22.1 leaves this field uninitialized when it responds to an earlier term. Upstream now sets it to 0.
        if (requestIsStale && message.type == RAFT_APPEND_ENTRIES_RESULT) message.append_entries_result.last_log_index = 0;
        json wire = {{"type", message.type}};
        visitFields(message, [&](auto &...fields) { wire["fields"] = json::array({fields...}); });
        for (unsigned i = 1; message.type == RAFT_APPEND_ENTRIES && i <= message.append_entries.n_entries; i++)
            wire["entries"].push_back(log.at(message.append_entries.prev_log_index + i));
        if (message.type == RAFT_INSTALL_SNAPSHOT)
            wire.update({{"configuration", snapshot["configuration"]}, {"data", snapshot["data"]}});
        json result = summarize(message);
        result.update({{"to", message.server_id}, {"term", wire["fields"][0]}, {"data", toBase64(wire.dump())}});
        return result;
    }

    json state() {
        raft_id leader;
        const char *leaderAddress;
        raft_leader(&core, &leader, &leaderAddress);
        bool preVoting = raft_state(&core) == RAFT_CANDIDATE && core.candidate_state.in_pre_vote;
        return {{"term", raft_current_term(&core)}, {"vote", raft_voted_for(&core)}, {"leader", leader},
                {"role", preVoting ? "pre-candidate" : raft_state_name(raft_state(&core))},
                {"commit", raft_commit_index(&core)}, {"last_index", raft_last_index(&core)},
                {"configuration_index", configurationIndex()}};
    }

    raft_index configurationIndex() {
        // The library adopts a snapshot's configuration once it is written, and neither votes nor campaigns until then.
        if (core.snapshot.installing) return snapshot["configuration_index"];
        return core.configuration_uncommitted_index ? core.configuration_uncommitted_index : core.configuration_committed_index;
    }
};

int main(int argc, char **argv) {
    guarded = argc == 2 && strcmp(argv[1], "--guarded") == 0;
    if (argc > 1 && !guarded) {
        std::cerr << "usage: " << argv[0] << " [--guarded]" << std::endl;
        return 2;
    }
    const json hello = {{"protocol", 1}, {"name", "cowsql raft 0.22.1"},
                        {"features", {"bootstrap_entry", "configuration_index", "sync_notifications", "pre_vote", "check_quorum",
                                      "snapshots", "transfer", "membership", "membership_on_append", "learners"}}};
    std::ios::sync_with_stdio(false);
    std::map<raft_id, Node> nodes;
    for (std::string line; std::getline(std::cin, line);) {
        const json request = json::parse(line);
        if (request["type"] == "start") {
            nodes.erase(raft_id(request["node"]));
            nodes.try_emplace(request["node"], raft_id(request["node"]));
        }
        std::cout << (request["type"] == "hello" ? hello : nodes.at(request["node"]).handle(request)).dump() << std::endl;
    }
}

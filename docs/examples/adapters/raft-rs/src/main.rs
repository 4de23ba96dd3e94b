//! Connects raft-rs to raftstorm's simulator (docs/internals/node-protocol.md), with asynchronous writes.
//! `--unguarded` drops the two workarounds in `step`, to show the panics of docs/findings/raft-rs/README.md.
use base64::prelude::*;
use protobuf::Message as _;
use raft::{GetEntriesContext, StateRole, StorageError, prelude::*, storage::MemStorage};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{Write, stdin, stdout};

/// An in-memory log that serves the simulator's snapshots. `MemStorage` would invent empty ones.
#[derive(Default)]
struct Store {
    log: MemStorage,
    snapshot: Snapshot,
    compacted: u64,
}

impl Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        self.log.initial_state()
    }
    fn entries(&self, low: u64, high: u64, max: impl Into<Option<u64>>, c: GetEntriesContext) -> raft::Result<Vec<Entry>> {
        self.log.entries(low, high, max, c)
    }
    fn term(&self, index: u64) -> raft::Result<u64> {
        self.log.term(index)
    }
    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.log.first_index()?.max(self.compacted + 1))
    }
    fn last_index(&self) -> raft::Result<u64> {
        self.log.last_index()
    }
    fn snapshot(&self, _index: u64, _to: u64) -> raft::Result<Snapshot> {
        match self.snapshot.is_empty() {
            true => Err(StorageError::SnapshotTemporarilyUnavailable.into()),
            false => Ok(self.snapshot.clone()),
        }
    }
}

impl Store {
    fn install(&mut self, snapshot: Snapshot) {
        self.log.wl().apply_snapshot(snapshot.clone()).unwrap();
        self.snapshot = snapshot;
    }
}

type Node = RawNode<Store>;

fn int(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

fn bytes(value: &Value) -> Vec<u8> {
    BASE64_STANDARD.decode(value.as_str().unwrap()).unwrap()
}

fn list<T>(value: &Value, parse: fn(&Value) -> T) -> Vec<T> {
    value.as_array().unwrap().iter().map(parse).collect()
}

fn parse_configuration(value: &Value) -> ConfState {
    let [voters, voters_outgoing, learners] = ["voters", "outgoing", "learners"].map(|key| list(&value[key], int));
    ConfState { voters, voters_outgoing, learners, ..Default::default() }
}

fn parse_snapshot(value: &Value) -> Snapshot {
    let mut snapshot = Snapshot { data: bytes(&value["data"]).into(), ..Default::default() };
    let metadata = snapshot.mut_metadata();
    (metadata.index, metadata.term) = (int(&value["index"]), int(&value["term"]));
    metadata.set_conf_state(parse_configuration(&value["configuration"]));
    snapshot
}

fn parse_entry(value: &Value) -> Entry {
    let entry_type = if value["kind"] == "configuration" { EntryType::EntryConfChangeV2 } else { EntryType::EntryNormal };
    let (index, term) = (int(&value["index"]), int(&value["term"]));
    Entry { entry_type, index, term, data: bytes(&value["data"]).into(), ..Default::default() }
}

fn parse_change(value: &Value) -> ConfChangeSingle {
    let change_type = match value["type"].as_str() {
        Some("add_voter") => ConfChangeType::AddNode,
        Some("add_learner") => ConfChangeType::AddLearnerNode,
        _ => ConfChangeType::RemoveNode,
    };
    ConfChangeSingle { change_type, node_id: int(&value["node"]), ..Default::default() }
}

fn configuration(state: &ConfState) -> Value {
    json!({"voters": state.voters, "outgoing": state.voters_outgoing, "learners": state.learners})
}

fn entry(entry: &Entry) -> Value {
    let kind = match entry.entry_type {
        EntryType::EntryNormal if entry.data.is_empty() => "noop",
        EntryType::EntryNormal => "command",
        _ => "configuration",
    };
    json!({"index": entry.index, "term": entry.term, "kind": kind, "data": BASE64_STANDARD.encode(&entry.data)})
}

fn message(m: &Message) -> Value {
    use MessageType::*;
    let kind = match m.msg_type {
        MsgRequestPreVote => "pre_vote",
        MsgRequestPreVoteResponse => "pre_vote_response",
        MsgRequestVote => "vote",
        MsgRequestVoteResponse => "vote_response",
        MsgAppend => "append",
        MsgAppendResponse => "append_response",
        MsgHeartbeat => "heartbeat",
        MsgHeartbeatResponse => "heartbeat_response",
        MsgSnapshot => "snapshot",
        MsgReadIndex => "read_index",
        MsgReadIndexResp => "read_index_response",
        MsgTimeoutNow => "timeout_now",
        _ => "other",
    };
    let snapshot = m.get_snapshot().get_metadata();
    let (index, log_term) = if m.has_snapshot() { (snapshot.index, snapshot.term) } else { (m.index, m.log_term) };
    json!({"to": m.to, "kind": kind, "term": m.term, "index": index, "log_term": log_term, "commit": m.commit,
        "entries": m.entries.len(), "reject": m.reject, "data": BASE64_STANDARD.encode(m.write_to_bytes().unwrap())})
}

fn state(node: &Node) -> Value {
    let raft = &node.raft;
    let role = match raft.state {
        StateRole::Follower => "follower",
        StateRole::PreCandidate => "pre-candidate",
        StateRole::Candidate => "candidate",
        StateRole::Leader => "leader",
    };
    json!({"state": {"term": raft.term, "vote": raft.vote, "role": role, "leader": raft.leader_id,
        "commit": raft.raft_log.committed, "last_index": raft.raft_log.last_index()}})
}

fn start(request: &Value) -> Node {
    let mut store = Store::default();
    store.log.wl().set_conf_state(parse_configuration(&request["configuration"]));
    if !request["snapshot"].is_null() {
        store.install(parse_snapshot(&request["snapshot"]));
    }
    store.log.wl().append(&list(&request["entries"], parse_entry)).unwrap();
    let [term, vote, commit] = ["term", "vote", "commit"].map(|key| int(&request["hard_state"][key]));
    store.log.wl().set_hardstate(HardState { term, vote, commit, ..Default::default() });
    let config = Config {
        id: int(&request["node"]),
        election_tick: int(&request["election_ticks"]) as usize,
        heartbeat_tick: int(&request["heartbeat_ticks"]) as usize,
        applied: store.snapshot.get_metadata().index,
        max_size_per_msg: int(&request["max_message_bytes"]),
        max_inflight_msgs: int(&request["max_inflight"]) as usize,
        pre_vote: true,
        check_quorum: true,
        ..Default::default()
    };
    RawNode::new(&config, store, &slog::Logger::root(slog::Discard, slog::o!())).unwrap()
}

/// Passes a request to the library. An error means that the request had no effect.
fn step(node: &mut Node, request: &Value, guarded: bool) -> raft::Result<()> {
    match request["type"].as_str().unwrap() {
        // The library panics if it campaigns while a received snapshot is still being synced.
        "tick" if guarded && node.raft.raft_log.applied < node.store().snapshot.get_metadata().index => {}
        "tick" => {
            // The library would draw this from an unseeded RNG.
            node.raft.set_randomized_election_timeout(int(&request["election_timeout"]) as usize);
            node.tick();
        }
        "message" => drop(node.step(Message::parse_from_bytes(&bytes(&request["data"])).unwrap())),
        "propose" => node.propose(vec![], bytes(&request["data"]))?,
        "read" => node.read_index(int(&request["context"]).to_be_bytes().into()),
        // It also panics if a sync completes on a leader that has applied its own removal.
        "synced" if guarded && node.raft.state == StateRole::Leader && node.raft.prs().get(node.raft.id).is_none() => {}
        "synced" => {
            node.on_persist_ready(int(&request["sync"]));
            let (log, snapshot) = (&node.raft.raft_log, node.store().snapshot.get_metadata().index);
            if log.applied < snapshot && snapshot <= log.persisted {
                node.advance_apply_to(snapshot);
            }
        }
        "transfer" => node.transfer_leader(int(&request["to"])),
        "snapshot" => {
            let store = node.mut_store();
            store.snapshot = parse_snapshot(&request["snapshot"]);
            store.compacted = store.compacted.max(int(&request["compact_to"]));
            store.log.wl().compact(store.compacted).unwrap(); // keeps that entry, whose term is still needed
        }
        "change_membership" => {
            let transition = if request["joint"] == true { ConfChangeTransition::Explicit } else { Default::default() };
            let changes = list(&request["changes"], parse_change).into();
            node.propose_conf_change(vec![], ConfChangeV2 { transition, changes, ..Default::default() })?;
        }
        _ => {}
    }
    Ok(())
}

fn apply(node: &mut Node, committed: &Entry) -> Value {
    let mut value = entry(committed);
    if committed.entry_type == EntryType::EntryConfChangeV2 {
        let change = ConfChangeV2::parse_from_bytes(&committed.data).unwrap();
        value["configuration"] = configuration(&node.apply_conf_change(&change).unwrap());
    }
    value
}

fn take_ready(node: &mut Node) -> Value {
    let mut ready = node.ready();
    let mut output = state(node);
    if !ready.snapshot().is_empty() {
        let (metadata, data) = (ready.snapshot().get_metadata(), BASE64_STANDARD.encode(&ready.snapshot().data));
        output["snapshot"] = json!({"index": metadata.index, "term": metadata.term, "data": data,
            "configuration": configuration(metadata.get_conf_state())});
        node.mut_store().install(ready.snapshot().clone());
    }
    node.store().log.wl().append(ready.entries()).unwrap();
    output["entries"] = ready.entries().iter().map(entry).collect();
    if let Some(hard) = ready.hs() {
        output["hard_state"] = json!({"term": hard.term, "vote": hard.vote, "commit": hard.commit});
    }
    if ready.must_sync() {
        output["sync"] = ready.number().into();
    }
    let read = |r: &ReadState| json!({"context": u64::from_be_bytes(r.request_ctx[..].try_into().unwrap()), "index": r.index});
    output["reads"] = ready.read_states().iter().map(read).collect();
    output["messages"] = ready.messages().iter().map(message).collect();
    output["messages_after_sync"] = ready.persisted_messages().iter().map(message).collect();
    let (sent, committed) = (ready.take_messages(), ready.take_committed_entries());
    node.advance_append_async(ready);
    output["committed"] = committed.iter().map(|entry| apply(node, entry)).collect();
    // A received snapshot must not count as applied before it is durable, so only entries advance the index here.
    if let Some(last) = committed.last() {
        node.advance_apply_to(last.index);
    }
    for m in sent.iter().filter(|m| m.has_snapshot()) {
        node.report_snapshot(m.to, SnapshotStatus::Finish);
    }
    output
}

fn handle(nodes: &mut BTreeMap<u64, Node>, request: &Value, guarded: bool) -> Value {
    if request["type"] == "hello" {
        return json!({"protocol": 1, "name": "raft-rs 0.7.0", "features": ["pre_vote", "check_quorum", "read_index",
            "snapshots", "transfer", "membership", "joint_consensus", "learners", "sync_notifications"]});
    }
    let (id, mut outputs, mut response) = (int(&request["node"]), vec![], json!({}));
    if request["type"] == "start" {
        nodes.insert(id, start(request));
        outputs.push(state(&nodes[&id]));
    }
    let node = nodes.get_mut(&id).unwrap();
    if let Err(error) = step(node, request, guarded) {
        response["refused"] = error.to_string().into();
    }
    while node.has_ready() {
        outputs.push(take_ready(node));
    }
    response["outputs"] = outputs.into();
    response
}

fn main() {
    let mut nodes = BTreeMap::new();
    let guarded = !std::env::args().any(|argument| argument == "--unguarded");
    for line in stdin().lines() {
        let request = serde_json::from_str(&line.unwrap()).unwrap();
        let mut response = serde_json::to_vec(&handle(&mut nodes, &request, guarded)).unwrap();
        response.push(b'\n');
        stdout().write_all(&response).unwrap();
    }
}

// Connects etcd's raft package (3.4) to raftstorm's simulator (docs/internals/node-protocol.md), with synchronous writes.
package main

import (
	"encoding/binary"
	"encoding/json"
	"io"
	"log"
	"os"
	"reflect"
	"unsafe"

	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
)

type configuration struct {
	Voters   []uint64 `json:"voters"`
	Outgoing []uint64 `json:"outgoing,omitempty"`
	Learners []uint64 `json:"learners,omitempty"`
}

// record is an entry, or a snapshot if it has no kind.
type record struct {
	Index         uint64         `json:"index"`
	Term          uint64         `json:"term"`
	Kind          string         `json:"kind,omitempty"`
	Data          []byte         `json:"data,omitempty"`
	Configuration *configuration `json:"configuration,omitempty"`
}

type message struct {
	To      uint64 `json:"to"`
	Kind    string `json:"kind"`
	Term    uint64 `json:"term"`
	Index   uint64 `json:"index"`
	LogTerm uint64 `json:"log_term"`
	Commit  uint64 `json:"commit"`
	Entries int    `json:"entries"`
	Reject  bool   `json:"reject"`
	Data    []byte `json:"data"`
}

type request struct {
	Type              string
	Node, To, Context uint64
	Data              []byte
	Configuration     *configuration
	Snapshot          *record
	Entries           []record
	Changes           []request
	Joint             bool
	HardState         pb.HardState `json:"hard_state"`
	ElectionTicks     int          `json:"election_ticks"`
	HeartbeatTicks    int          `json:"heartbeat_ticks"`
	MaxInflight       int          `json:"max_inflight"`
	MaxMessageBytes   uint64       `json:"max_message_bytes"`
	ElectionTimeout   int          `json:"election_timeout"`
	CompactTo         uint64       `json:"compact_to"`
}

type state struct {
	pb.HardState
	Role      string `json:"role"`
	Leader    uint64 `json:"leader"`
	LastIndex uint64 `json:"last_index"`
}

type output struct {
	State     state               `json:"state"`
	Snapshot  *record             `json:"snapshot,omitempty"`
	Entries   []record            `json:"entries,omitempty"`
	HardState *pb.HardState       `json:"hard_state,omitempty"`
	Sync      int                 `json:"sync,omitempty"`
	Messages  []message           `json:"messages_after_sync,omitempty"`
	Committed []record            `json:"committed,omitempty"`
	Reads     []map[string]uint64 `json:"reads,omitempty"`
}

type response struct {
	Outputs []output `json:"outputs,omitempty"`
	Refused string   `json:"refused,omitempty"`
}

var roles = []string{"follower", "candidate", "leader", "pre-candidate"}
var changeTypes = map[string]pb.ConfChangeType{
	"add_voter": pb.ConfChangeAddNode, "add_learner": pb.ConfChangeAddLearnerNode, "remove": pb.ConfChangeRemoveNode,
}
var messageKinds = map[pb.MessageType]string{
	pb.MsgPreVote: "pre_vote", pb.MsgPreVoteResp: "pre_vote_response", pb.MsgVote: "vote", pb.MsgVoteResp: "vote_response",
	pb.MsgApp: "append", pb.MsgAppResp: "append_response", pb.MsgSnap: "snapshot", pb.MsgTimeoutNow: "timeout_now",
	pb.MsgHeartbeat: "heartbeat", pb.MsgHeartbeatResp: "heartbeat_response", pb.MsgProp: "other",
	pb.MsgReadIndex: "read_index", pb.MsgReadIndexResp: "read_index_response", pb.MsgTransferLeader: "other",
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func (c *configuration) confState() *pb.ConfState {
	list := func(ids []uint64) []uint64 { return append([]uint64(nil), ids...) } // the library tells nil from empty
	return &pb.ConfState{Voters: list(c.Voters), VotersOutgoing: list(c.Outgoing), Learners: list(c.Learners)}
}

func toConfiguration(c *pb.ConfState) *configuration {
	return &configuration{c.Voters, c.VotersOutgoing, c.Learners}
}

func toRecord(e pb.Entry) record {
	kind := "command"
	if e.Type != pb.EntryNormal {
		kind = "configuration"
	} else if len(e.Data) == 0 {
		kind = "noop"
	}
	return record{e.Index, e.Term, kind, e.Data, nil}
}

// storage supplies the initial configuration without bootstrap entries.
type storage struct {
	*raft.MemoryStorage
	start request
}

func (s *storage) InitialState() (pb.HardState, pb.ConfState, error) {
	return s.start.HardState, *s.start.Configuration.confState(), nil
}

type node struct {
	*raft.RawNode
	log             *storage
	electionTimeout *int
}

func start(r request) *node {
	store := &storage{raft.NewMemoryStorage(), r}
	if s := r.Snapshot; s != nil {
		metadata := pb.SnapshotMetadata{Index: s.Index, Term: s.Term, ConfState: *s.Configuration.confState()}
		check(store.ApplySnapshot(pb.Snapshot{Data: s.Data, Metadata: metadata}))
	}
	for _, e := range r.Entries {
		entry := pb.Entry{Index: e.Index, Term: e.Term, Data: e.Data}
		if e.Kind == "configuration" {
			entry.Type = pb.EntryConfChangeV2
		}
		check(store.Append([]pb.Entry{entry}))
	}
	raw, err := raft.NewRawNode(&raft.Config{
		ID: r.Node, ElectionTick: r.ElectionTicks, HeartbeatTick: r.HeartbeatTicks, Storage: store,
		MaxSizePerMsg: r.MaxMessageBytes, MaxInflightMsgs: r.MaxInflight, PreVote: true, CheckQuorum: true,
		Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	})
	check(err)
	// The library draws this private field from an RNG that is seeded with the time.
	field := reflect.ValueOf(raw).Elem().FieldByName("raft").Elem().FieldByName("randomizedElectionTimeout")
	return &node{raw, store, (*int)(unsafe.Pointer(field.UnsafeAddr()))}
}

// step passes a request to the library. An error means that the request had no effect.
func (n *node) step(r request) error {
	switch r.Type {
	case "tick":
		*n.electionTimeout = r.ElectionTimeout
		n.Tick()
	case "message":
		var m pb.Message
		check(m.Unmarshal(r.Data))
		_ = n.Step(m)
	case "propose":
		return n.Propose(r.Data)
	case "read":
		n.ReadIndex(binary.BigEndian.AppendUint64(nil, r.Context))
	case "transfer":
		n.TransferLeader(r.To)
	case "snapshot":
		_, err := n.log.CreateSnapshot(r.Snapshot.Index, r.Snapshot.Configuration.confState(), r.Snapshot.Data)
		check(err)
		if r.CompactTo > 0 {
			check(n.log.Compact(r.CompactTo))
		}
	case "change_membership":
		var change pb.ConfChangeV2
		if r.Joint {
			change.Transition = pb.ConfChangeTransitionJointExplicit
		}
		for _, c := range r.Changes {
			change.Changes = append(change.Changes, pb.ConfChangeSingle{Type: changeTypes[c.Type], NodeID: c.Node})
		}
		return n.ProposeConfChange(change)
	}
	return nil
}

func (n *node) state() state {
	status := n.BasicStatus()
	last, _ := n.log.LastIndex()
	return state{status.HardState, roles[status.RaftState], status.Lead, last}
}

func (n *node) takeReady() (out output) {
	rd := n.Ready()
	if s := rd.Snapshot; !raft.IsEmptySnap(s) {
		check(n.log.ApplySnapshot(s))
		out.Snapshot = &record{s.Metadata.Index, s.Metadata.Term, "", s.Data, toConfiguration(&s.Metadata.ConfState)}
	}
	check(n.log.Append(rd.Entries))
	out.State = n.state()
	for _, e := range rd.Entries {
		out.Entries = append(out.Entries, toRecord(e))
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		hard := rd.HardState
		out.HardState = &hard
	}
	if rd.MustSync || out.Snapshot != nil {
		out.Sync = 1
	}
	for _, m := range rd.Messages {
		data, err := m.Marshal()
		check(err)
		if m.Type == pb.MsgSnap {
			m.Index, m.LogTerm = m.Snapshot.Metadata.Index, m.Snapshot.Metadata.Term
			n.ReportSnapshot(m.To, raft.SnapshotFinish)
		}
		summary := message{m.To, messageKinds[m.Type], m.Term, m.Index, m.LogTerm, m.Commit, len(m.Entries), m.Reject, data}
		out.Messages = append(out.Messages, summary)
	}
	for _, e := range rd.CommittedEntries {
		committed := toRecord(e)
		if e.Type == pb.EntryConfChangeV2 {
			var change pb.ConfChangeV2
			check(change.Unmarshal(e.Data))
			committed.Configuration = toConfiguration(n.ApplyConfChange(change))
		}
		out.Committed = append(out.Committed, committed)
	}
	for _, read := range rd.ReadStates {
		out.Reads = append(out.Reads, map[string]uint64{"context": binary.BigEndian.Uint64(read.RequestCtx), "index": read.Index})
	}
	n.Advance(rd)
	return out
}

func handle(nodes map[uint64]*node, r request) any {
	var result response
	switch r.Type {
	case "hello":
		return map[string]any{"protocol": 1, "name": "etcd raft 3.4", "features": []string{
			"pre_vote", "check_quorum", "read_index", "snapshots", "transfer", "membership", "joint_consensus", "learners",
		}}
	case "start":
		nodes[r.Node] = start(r)
		result.Outputs = []output{{State: nodes[r.Node].state()}}
	}
	n := nodes[r.Node]
	if err := n.step(r); err != nil {
		result.Refused = err.Error()
	}
	for n.HasReady() {
		result.Outputs = append(result.Outputs, n.takeReady())
	}
	return result
}

func main() {
	nodes := map[uint64]*node{}
	decoder, encoder := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for decoder.More() {
		var r request
		check(decoder.Decode(&r))
		check(encoder.Encode(handle(nodes, r)))
	}
}

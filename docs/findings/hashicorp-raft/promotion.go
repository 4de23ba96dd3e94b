// Shows without raftstorm that hashicorp/raft elects no leader if a voter has missed a promotion, beside a control.
package main

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

func must(err error) {
	if err != nil {
		panic(err)
	}
}

// electsLeader starts the voters a and b and the non-voter c, promotes c, and stops a.
// In the control, b gets the promotion, and misses only the entry after it.
func electsLeader(isControl bool) bool {
	nodes, transports := map[string]*raft.Raft{}, map[string]*raft.InmemTransport{}
	for _, name := range []string{"a", "b", "c"} {
		_, transports[name] = raft.NewInmemTransport(raft.ServerAddress(name))
	}
	for name, transport := range transports {
		for _, peer := range transports {
			transport.Connect(peer.LocalAddr(), peer)
		}
		config, store := raft.DefaultConfig(), raft.NewInmemStore()
		config.LocalID, config.LogLevel = raft.ServerID(name), "WARN"
		node, err := raft.NewRaft(config, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
		must(err)
		nodes[name] = node
		defer node.Shutdown()
	}
	a := nodes["a"]
	must(a.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}).Error())
	<-a.LeaderCh()
	must(a.AddVoter("b", "b", 0, 0).Error())
	must(a.AddNonvoter("c", "c", 0, 0).Error())
	time.Sleep(time.Second)

	if !isControl {
		transports["a"].Disconnect("b")
	}
	must(a.AddVoter("c", "c", 0, 0).Error())
	time.Sleep(200 * time.Millisecond)
	transports["a"].Disconnect("b")
	must(a.Apply(nil, 0).Error())
	must(a.Shutdown().Error())

	select {
	case <-nodes["b"].LeaderCh():
	case <-nodes["c"].LeaderCh():
	case <-time.After(time.Minute):
		return false
	}
	return true
}

func main() {
	fmt.Println("a leader within a minute:", electsLeader(false))
	fmt.Println("a leader within a minute (control):", electsLeader(true))
}

// etcd through its Go client, which gets all endpoints and balances and fails over by itself.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"sync"
	"time"

	etcd "go.etcd.io/etcd/clientv3"
)

type request struct {
	ID                   int
	Op, Key, Host        string
	Client               int
	Value, Expected, New json.RawMessage
}

var hosts sync.Map // the node of each client

func perform(db *etcd.Client, r request) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	switch r.Op {
	case "connect":
		hosts.Store(r.Client, r.Host)
	case "close":
		hosts.Delete(r.Client)
	case "read":
		got, err := db.Get(ctx, r.Key)
		if err != nil || len(got.Kvs) == 0 {
			return nil, err
		}
		return json.RawMessage(got.Kvs[0].Value), nil
	case "write":
		_, err := db.Put(ctx, r.Key, string(r.Value))
		return nil, err
	case "cas":
		matches := etcd.Compare(etcd.Value(r.Key), "=", string(r.Expected))
		txn, err := db.Txn(ctx).If(matches).Then(etcd.OpPut(r.Key, string(r.New))).Commit()
		return err == nil && txn.Succeeded, err
	case "status":
		host, _ := hosts.Load(r.Client)
		status, err := db.Status(ctx, fmt.Sprint(host, ":2379"))
		if err != nil {
			return nil, err
		}
		role := map[bool]string{true: "leader", false: "follower"}[status.Leader == status.Header.MemberId]
		return map[string]any{"role": role, "term": status.RaftTerm}, nil
	}
	return nil, nil
}

func main() {
	db, err := etcd.New(etcd.Config{Endpoints: os.Args[1:]})
	if err != nil {
		panic(err)
	}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var r request
		if err := input.Decode(&r); err != nil {
			panic(err)
		}
		go func() {
			value, err := perform(db, r)
			response := map[string]any{"id": r.ID, "value": value}
			if err != nil {
				response["error"] = err.Error()
			}
			json.NewEncoder(os.Stdout).Encode(response) // one unbuffered write, so lines do not mix
		}()
	}
}

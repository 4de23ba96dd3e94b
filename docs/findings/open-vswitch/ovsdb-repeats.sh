#!/bin/sh
# Shows without raftstorm that a clustered ovsdb-server executes one transaction twice, beside a control.
# It needs ovsdb-server, ovsdb-tool, ovsdb-client and ovs-appctl. The election timer is the default of one second.
set -eu
work=$(mktemp -d)
trap 'kill -9 $(cat "$work"/*.pid); rm -rf "$work"' EXIT
cd "$work"
export OVS_RUNDIR="$work"

echo '{"name": "kv", "tables": {"counter": {"columns": {"n": {"type": "integer"}}}}}' >schema
ovsdb-tool create-cluster a.db schema unix:a.raft
for node in b c; do ovsdb-tool join-cluster $node.db kv unix:$node.raft unix:a.raft; done
for node in a b c; do
    ovsdb-server --detach --no-chdir -vconsole:off -vsyslog:off --pidfile=$node.pid --unixctl=$node.ctl \
        --remote=punix:$node.sock $node.db
    ovsdb-client -vconsole:off wait unix:$node.sock kv connected
done

send() { ovsdb-client --no-leader-only transact "unix:$1.sock" "[\"kv\", {\"table\": \"counter\", $2}]"; }
send a '"op": "insert", "row": {}' >/dev/null

increment_once() { # SECONDS for which the follower b is cut off
    send a '"op": "update", "where": [], "row": {"n": 0}' >/dev/null
    sleep 1
    kill -STOP "$(cat a.pid)" # so that the leader responds only after the cut
    send b '"op": "mutate", "where": [], "mutations": [["n", "+=", 1]]' >response &
    sleep 0.3
    ovs-appctl -t "$work/b.ctl" cluster/failure-test stop-raft-rpc >/dev/null
    kill -CONT "$(cat a.pid)"
    sleep "$1"
    ovs-appctl -t "$work/b.ctl" cluster/failure-test clear >/dev/null
    wait $!
    echo "cut off for $1 s: response $(cat response), counter $(send b '"op": "select", "where": [], "columns": ["n"]')"
}
increment_once 0.3
increment_once 4

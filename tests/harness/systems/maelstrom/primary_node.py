#!/usr/bin/env python3
"""A Maelstrom node for all three workloads. n0 holds the data, and the others forward requests to it.

Flags select deviations: `stale` lets the others serve reads from a copy that n0 updates without waiting, and `ticks`
sends numbered messages to all peers, which log them. With `service`, all nodes forward to the lin-kv service instead.
With `seed`, a node writes to that service before it answers init.
"""

import json
import sys
import threading
import time
from itertools import count

FLAGS = sys.argv[1:]
PRIMARY = "n0"
data, lock = {}, threading.Lock()


def send(source, destination, body):
    with lock:
        print(json.dumps({"src": source, "dest": destination, "body": body}), flush=True)


def execute(request):
    kind, key = request["type"], request.get("key")
    if kind == "txn":
        return {"type": "txn_ok", "txn": [step(*each) for each in request["txn"]]}
    assert type(key) is int
    if kind != "write" and key not in data:
        return {"type": "error", "code": 20}
    if kind == "read":
        return {"type": "read_ok", "value": data[key]}
    if kind == "cas" and data[key] != request["from"]:
        return {"type": "error", "code": 22, "text": f"found {data[key]}"}
    data[key] = request["to" if kind == "cas" else "value"]
    return {"type": f"{kind}_ok"}


def step(kind, key, value):
    assert type(key) is int
    if kind != "r":
        data[key] = {"w": lambda: value, "append": lambda: [*data.get(key, ()), value]}[kind]()
    return [kind, key, data.get(key) if kind == "r" else value]


def tick(me, peers):
    for number in count():
        for peer in peers:
            send(me, peer, {"type": "tick", "number": number})
        time.sleep(0.02)


def main():
    init = json.loads(sys.stdin.readline())
    me, everyone = init["body"]["node_id"], init["body"]["node_ids"]
    assert everyone == [f"n{number}" for number in range(len(everyone))]
    peers = [peer for peer in everyone if peer != me]
    if "seed" in FLAGS:
        send(me, "lin-kv", {"type": "write", "key": me, "value": 1, "msg_id": 1})
        assert json.loads(sys.stdin.readline())["body"]["type"] == "write_ok"
    send(me, init["src"], {"type": "init_ok", "in_reply_to": init["body"]["msg_id"]})
    if "ticks" in FLAGS:
        threading.Thread(target=tick, args=(me, peers), daemon=True).start()
    for message in map(json.loads, sys.stdin):
        source, body = message["src"], message["body"]
        if body["type"] == "tick":
            print("tick", source, body["number"], file=sys.stderr)
        elif body["type"] == "copy":
            data[body["key"]] = body["value"]
        elif "service" in FLAGS:
            send(source, "lin-kv", body)
        elif me == PRIMARY or ("stale" in FLAGS and body["type"] == "read"):
            send(me, source, {**execute(body), "in_reply_to": body["msg_id"]})
            if "stale" in FLAGS and body["type"] != "read" and body["key"] in data:
                for peer in peers:
                    send(me, peer, {"type": "copy", "key": body["key"], "value": data[body["key"]]})
        else:
            send(source, PRIMARY, body)


if __name__ == "__main__":
    main()

"""A client program for the server in program_system.py. It uses every request field that the protocol documents."""

import json
import sys
from xmlrpc.client import ServerProxy

ARGUMENTS = {"read": ("key",), "write": ("key", "value"), "cas": ("key", "expected", "new")}
servers = {}
for request in map(json.loads, sys.stdin):
    op, client, response = request["op"], request["client"], {"id": request["id"]}
    try:
        if op == "connect":
            assert {name: request[name] for name in ("node", "host", "port")} in request["nodes"]
            assert request["timeout_ms"] > 0 and request["parameters"] == {}
            servers[client] = ServerProxy(f"http://{request['host']}:{request['port']}", allow_none=True)
        elif op == "status":
            response["value"] = {"role": servers[client].role(), "term": 1}
        elif op not in ("ping", "close"):
            assert op != "read" or (request["mode"], request["min_index"]) == ("linearizable", 0)
            response["value"] = getattr(servers[client], op)(*(request[name] for name in ARGUMENTS[op]))
    except ConnectionRefusedError as error:
        response |= {"error": str(error), "outcome": "failed"}
    except OSError as error:
        response["error"] = str(error)
    print(json.dumps(response), flush=True)

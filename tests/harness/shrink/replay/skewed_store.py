"""Transactions that miss a conflict if both have used the form `scan`, with two fixes and a change that is none."""

import threading
import time
from contextlib import nullcontext

from raftstorm.client import Client, ClientSystem, Forms, Refused, parameter, start_server

LISTEN = "import socket,sys\ns=socket.create_server(('127.0.0.1',int(sys.argv[1])))\nwhile True: s.accept()[0].close()"
stores, committing, exclusive = {}, threading.Lock(), threading.Lock()


class Store(Client):
    workloads, isolation, omitted_operations = ("append",), "serializable", ("at-least",)
    change = parameter("nothing")
    reads = Forms(["index", "scan"])

    def transact(self, steps):
        data = stores.setdefault(self.node.layout.data, {})
        seen, added, result, forms = {}, {}, [], set()
        respond = self.record_request("begin")
        with exclusive if self.change == "lock" else nullcontext():
            respond("ok")
            for f, key, value in self.each_step(steps):
                forms.add(form := self.reads() if f == "r" else "append")
                respond = self.record_request(f"{form} {key}")
                if form == "scan" and self.change == "delay" and key in ("append0", "append1"):
                    time.sleep(0.8)  # only in the script, since a run is more patient if its first requests were slow
                if f == "r":
                    value = seen.setdefault(key, data.get(key, [])) + added.get(key, [])
                else:
                    added[key] = [*added.get(key, []), value]
                respond(value)
                result.append([f, key, value])
            respond = self.record_request("commit")
            with committing:
                is_checked = "scan" not in forms or self.change == "check"
                if is_checked and any(data.get(key, []) != seen[key] for key in seen):
                    raise Refused("conflict")
                data.update({key: data.get(key, []) + values for key, values in added.items()})
        respond("ok")
        return result


class Listener(ClientSystem):
    async def start(self, node):
        return await start_server(node, [node.layout.python, "-c", LISTEN, str(node.layout.client_port)])


SYSTEM = Listener(Store)

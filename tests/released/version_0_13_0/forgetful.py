"""A serializable store whose restart loses the second half of its transactions."""
from raftstorm.client import Client, ClientSystem, Refused, start_server

LISTEN = "import socket,sys\ns=socket.create_server(('127.0.0.1',int(sys.argv[1])))\nwhile True: s.accept()[0].close()"
states = [{}]


class Store(Client):
    isolation = "serializable"
    convergence_timeout_s = 1

    async def transact(self, steps):
        data, result = dict(states[-1]), []
        for f, key, value in steps:
            if f == "at-least":
                raise Refused("condition-failed")
            if f == "append":
                data[key] = [*data.get(key, []), value]
            result.append([f, key, data.get(key) if f == "r" else value])
        states.extend([data] if data != states[-1] else [])
        return result


class Listener(ClientSystem):
    async def start(self, node):
        del states[len(states) // 2 + 1 :]
        return await start_server(node, [node.layout.python, "-c", LISTEN, str(node.layout.client_port)])


SYSTEM = Listener(Store)

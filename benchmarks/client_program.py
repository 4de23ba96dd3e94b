"""Operations per second through the protocol of client programs, compared with a Python client that does nothing."""

import asyncio
import time
from contextlib import closing

from raftstorm.client import Client, Node, ProgramClient
from raftstorm.harness.world.real import RealWorld

CLIENTS, CALLS = 10, 1000
NODE = Node("n1", "127.0.0.1", 1, "127.0.0.1:2", None)


class InProcess(Client):
    def read(self, key):
        return None

    def write(self, key, value):
        return None


class Program(ProgramClient):
    command = (
        *("python3", "-c"),
        "import json, sys\nfor r in map(json.loads, sys.stdin): print(json.dumps({'id': r['id']}), flush=True)",
    )
    operations = ("read", "write")


async def measure(client):
    system, world = client.as_system(), RealWorld(0)

    async def write_repeatedly():
        with closing(system.connect(world, NODE, timeout_s=10, session="")) as session:
            for value in range(CALLS):
                await session.write("r0", value)

    await system.start_program(NODE)
    began, cpu = time.perf_counter(), time.process_time()
    await asyncio.gather(*(write_repeatedly() for _ in range(CLIENTS)))
    seconds, cpu_s, total = time.perf_counter() - began, time.process_time() - cpu, CLIENTS * CALLS
    await system.stop_program()
    print(f"{client.__name__}: {total / seconds:,.0f} operations/s, {cpu_s / total * 1e6:.0f} µs of harness CPU each")


if __name__ == "__main__":
    for each in (InProcess, Program):
        asyncio.run(measure(each))

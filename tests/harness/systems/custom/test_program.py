"""A client program that hangs, exits, answers late, answers twice or prints garbage."""

import asyncio
import sys
from contextlib import closing

import pytest

from raftstorm.client import Indefinite, Node, ProgramClient
from raftstorm.harness.errors import PluginError
from raftstorm.harness.systems.custom import program_supervisor
from raftstorm.harness.world.real import RealWorld

pytestmark = pytest.mark.processes
NODE = Node("n1", "127.0.0.1", 1, "127.0.0.1:2", None)
PROGRAM = """
import json, sys
late = None
for request in map(json.loads, sys.stdin):
    key, response = request.get("key"), {"id": request["id"], "value": 7}
    if key == "exit":
        sys.exit("out of luck")
    if key == "late":
        late = {**response, "value": 666}
    if key == "garbage":
        print("hello", flush=True)
    if key == "misspelled":
        response["eror"] = "no"
    if late and request["op"] == "read":
        print(json.dumps(late), flush=True)
        late = None
    for _ in range({"hang": 0, "late": 0, "garbage": 0, "twice": 2}.get(key, 1)):
        print(json.dumps(response), flush=True)
"""


def converse(source, conversation):
    class Program(ProgramClient):
        command = (sys.executable, "-E", "-c", source)
        operations = ("read", "write")

    async def main():
        system = Program.as_system()
        try:
            await system.start_program(NODE)
            await conversation(system, RealWorld(0))
        finally:
            await system.stop_program()
        return " ".join(system.take_program_problems())

    return asyncio.run(main())


async def read(system, world):
    with closing(system.connect(world, NODE, timeout_s=30, session="b")) as session:
        return (await session.read("r0", mode="linearizable")).value


@pytest.mark.parametrize(
    ("key", "error", "problem"),
    [
        ("hang", "timeout", None),
        ("late", "timeout", None),
        ("garbage", "timeout", "no response: hello"),
        ("exit", "client-exited", "exit code 1; its error output ends with: out of luck"),
        ("misspelled", "malformed-response", '"eror": "no"'),
    ],
)
def test_the_write_is_indeterminate_and_the_next_client_gets_its_own_response(key, error, problem):
    async def conversation(system, world):
        with closing(system.connect(world, NODE, timeout_s=30, session="a")) as session:
            await session.write("r0", 1)
            session._timeout_s = 0.1 if error == "timeout" else 30
            with pytest.raises(Indefinite, match=error):
                await session.write(key, 1)
        assert await read(system, world) == 7

    problems = converse(PROGRAM, conversation)
    assert problem in problems if problem else not problems


def test_a_second_response_keeps_the_run_from_being_valid():
    async def conversation(system, world):
        with closing(system.connect(world, NODE, timeout_s=30, session="a")) as session:
            await session.write("twice", 1)
        assert await read(system, world) == 7
        with pytest.raises(PluginError, match="responded twice"):
            await system.wait_closed()

    converse(PROGRAM, conversation)


def test_output_that_is_not_flushed_is_explained(monkeypatch):
    monkeypatch.setattr(program_supervisor, "FIRST_RESPONSE_S", 0.2)
    monkeypatch.setattr(program_supervisor, "EXIT_S", 30)
    with pytest.raises(PluginError, match=r'wrote \{"id": 1, "value": 7\} only after its input was closed'):
        converse(PROGRAM.replace(", flush=True", ""), None)

"""The response to `help`. Even with the simulator's commands, it fits the live screen at 80x24."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from raftstorm.harness.errors import BadInput

HELP_COMMANDS: Final = ("help", "?")
COMMANDS: Final = """\
kill leader --for 5s    inject a fault: 30 s by default, or --hold
pause n2 follower-1     targets are node names or roles
isolate leader          cut nodes off from all others; one link: cut n1 n2
partition n1 / n2 n3    split the nodes into groups
clock n3 -30s           shift a clock; slow down a link: delay n1 n2 100ms
pause n1; clock n1 -9s  begin several faults together
undo [ID], heal, again  end one fault (or: heal n2), end all, repeat the last
random-faults on|off    start or stop random faults
load 500|0|max          set the operations per second
status, note TEXT       show the cluster, add a note to the report
help faults, help KIND  list the fault kinds, or one kind's variants
stop                    heal, check the history, write the report"""
REAL_COMMANDS: Final = """\
On real nodes:
look [NODE], logs NODE  show node states, or the end of a node's log
ask NODE write x 5      send your own request
scenario [NAME]         play a Raft scenario, or list them
wait 5s                 let time pass before the next command
wait until CONDITION    serving (writes succeed), healed (timed faults end)"""
SIMULATOR_COMMANDS: Final = """\
In the simulator:
run 5s, step            advance by a duration, or by one message
run until CONDITION     response, commit, violation, leader changes, message
back [2s]               take back the last command, or rewind
look [NODE], messages   show node states, or the messages in flight
hold|drop|deliver ID    intercept a message
ask NODE write x 5      send your own request"""
SIMULATOR_VERBS: Final = frozenset({"run", "step", "back", "messages", "hold", "drop", "deliver", "digest"})
ASK_USAGE: Final = "ask takes a node and a request: ask n2 write x 5; ask leader read x."


def simulator_only(verb: str) -> BadInput:
    return BadInput(f"`{verb}` works only in the simulator (--cluster sim): `help` lists the commands of this run.")


def help_text(arguments: Sequence[str], variants: Mapping[str, Iterable[str]], *, simulated: bool) -> str:
    """Lists the commands, the run's fault kinds, or the variants of one kind. Raises BadInput for an unknown topic."""
    commands = f"{COMMANDS}\n{SIMULATOR_COMMANDS if simulated else REAL_COMMANDS}"
    topic = " ".join(arguments)
    if topic == "faults":
        return f"fault kinds: {', '.join(variants)}"
    if topic in variants:
        return f"{topic} variants: {', '.join(variants[topic])}"
    if topic in SIMULATOR_VERBS and not simulated:
        raise simulator_only(topic)
    if lines := [line for line in commands.splitlines() if topic in line]:
        return "\n".join(lines)
    raise BadInput(f"There is no help on {topic!r}: `help` lists the commands.")

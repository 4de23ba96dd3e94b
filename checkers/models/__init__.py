"""Sequential specifications of the objects that histories are checked against.

1. model.py: the interface: states, steps, and hints for a search
2. multi_register.py: several registers in one transaction
3. mutexes.py: locks: plain, with an owner, reentrant, with fencing tokens
4. queues_and_stacks.py: queues and stacks
5. sets.py, counters.py, and the step functions in echo.py and etcd.py

A single register has specialized algorithms in ../linearizability.
"""

from collections.abc import Mapping
from typing import Final

from raftstorm.checkers.models.counters import Counter
from raftstorm.checkers.models.model import UNKNOWN, Action, Call, Model, State
from raftstorm.checkers.models.multi_register import MultiRegister
from raftstorm.checkers.models.mutexes import FencedMutex, Mutex, OwnerMutex, ReentrantMutex
from raftstorm.checkers.models.queues_and_stacks import FifoQueue, Stack, UnorderedQueue
from raftstorm.checkers.models.sets import Set

_ALL: Final[tuple[Model, ...]] = (
    MultiRegister(),
    Mutex(),
    OwnerMutex(),
    ReentrantMutex(),
    FencedMutex(),
    FifoQueue(),
    UnorderedQueue(),
    Stack(),
    Set(),
    Counter(),
)
MODELS: Final[Mapping[str, Model]] = {model.name: model for model in _ALL}

__all__ = ["MODELS", "UNKNOWN", "Action", "Call", "Model", "State"]

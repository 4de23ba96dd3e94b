"""`python3 -m node_image.injected_bugs BUG --config FILE`: runs one node with a deliberate bug."""

import sys

from ..bugs import BUGS
from ..driver.node import Node
from ..runtime import server
from ..runtime.__main__ import main
from . import variant

if len(sys.argv) < 2 or sys.argv[1] not in BUGS:
    sys.exit(f"The first argument must be one of {', '.join(BUGS)}.")
bug = sys.argv.pop(1)
assert vars(server)["Node"] is Node, "runtime/server.py constructs the node"
vars(server)["Node"] = variant(Node, frozenset({bug}))
sys.exit(main())

"""Tests whether this machine can queue packets. Use it only in a container, since it leaves its rule behind."""

import sys

from raftstorm.harness.on_nodes.iptables import Chain, set_chains
from raftstorm.harness.on_nodes.packets.nfqueue import DEFAULT_QUEUE_NUMBER, Queue, QueueUnavailable

RULE = f"-s 192.0.2.1 -j NFQUEUE --queue-num {DEFAULT_QUEUE_NUMBER} --queue-bypass"

try:
    Queue(DEFAULT_QUEUE_NUMBER)
    set_chains([Chain("iptables", "raw", "raftstorm-doctor", ["PREROUTING"], [RULE])])
except (QueueUnavailable, OSError) as error:
    sys.exit(str(error))

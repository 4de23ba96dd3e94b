"""Moved to harness.node.layout."""

from raftstorm.harness.node.layout import CLIENT_PORT as CLIENT_PORT
from raftstorm.harness.node.layout import IMAGE as IMAGE
from raftstorm.harness.node.layout import PEER_PORT as PEER_PORT
from raftstorm.harness.node.layout import Layout as Layout
from raftstorm.harness.node.layout import under as under

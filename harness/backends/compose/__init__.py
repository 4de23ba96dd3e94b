"""Runs the unmodified images of a compose file on the Docker backend (docs/reference/compose.md).

Each node is two containers. The *holder* runs the node image and owns the network and PID namespaces. The service's
container joins both. Faults are injected from the holder over SSH, as for any other Docker node, so the service's image
needs no shell or tools, and firewall rules, addresses and published ports survive when the service is killed.

Reading order: service_definition, compose_file, subnet and project (parsing); software, roles, application, ports and
topology (inference); images, volumes and container (Docker resources); server_process; outbound; startup; observation
(checking the inference); cluster; backend.
"""

from raftstorm.harness.backends.compose.project import Project, read_project
from raftstorm.harness.backends.compose.service_definition import Service

__all__ = ["Project", "Service", "read_project"]

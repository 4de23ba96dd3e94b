"""Plans the addresses of a run whose compose file gives some services a static `ipv4_address`."""

from __future__ import annotations

import secrets
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, IPv6Network, ip_network

import docker

from raftstorm.harness.backends.compose.service_definition import Config, Service
from raftstorm.harness.errors import BadInput, CannotRun


@dataclass(frozen=True)
class Subnet:
    """The subnet of a compose file's static addresses, which the run's one network takes over."""

    network: IPv4Network
    gateway: str
    addresses: Mapping[str, str]
    """An address for every service. If the engine chose some, it could take another service's static address."""

    def check_free(self, client: docker.DockerClient, path: str) -> None:
        """Raises CannotRun if one of the engine's networks overlaps this one."""
        for network in client.api.networks():
            for pool in (network.get("IPAM") or {}).get("Config") or ():
                if pool.get("Subnet") and ip_network(pool["Subnet"], strict=False).overlaps(self.network):
                    raise CannotRun(
                        f"The static addresses in {path} need the subnet {self.network}, but the Docker network "
                        f"{network['Name']} uses {pool['Subnet']}: stop the stack or run that owns it, or change "
                        "the subnet."
                    )


def random_ipv6_subnet() -> IPv6Network:
    """Returns a range of unique local addresses (RFC 4193). The file's own may be in use by the user's stack."""
    return IPv6Network((b"\xfd" + secrets.token_bytes(5) + bytes(10), 64))


def plan_subnet(path: str, config: Config, services: Mapping[str, Service]) -> Subnet | None:
    """Returns the run's subnet, or None if no service has a static address. Raises BadInput."""
    try:
        static_addresses = {name: IPv4Address(service.address) for name, service in services.items() if service.address}
        if not static_addresses:
            return None
        pool = _find_pool(config, min(static_addresses.values()))
        network = IPv4Network(pool["subnet"], strict=False)
        gateway = _choose_gateway(pool, network, static_addresses.values())
        free = _free_addresses(network, {gateway, *static_addresses.values()})
        with_own_network = [name for name, service in services.items() if not service.network_of]
        addresses = {name: static_addresses.get(name) or next(free) for name in with_own_network}
    except (ValueError, IndexError) as error:
        raise BadInput(f"A static address or subnet in {path} is invalid: {error}.") from error
    except StopIteration:  # no free address is left
        raise BadInput(f"The subnet {network} in {path} is too small for all services.") from None
    for name, address in static_addresses.items():
        if address not in network:
            raise BadInput(f"Service {name} in {path} has the address {address}, but a run has one subnet, {network}.")
        if [gateway, *static_addresses.values()].count(address) > 1:
            raise BadInput(f"The address {address} of service {name} in {path} is used twice.")
    return Subnet(network, str(gateway), {name: str(address) for name, address in addresses.items()})


def _find_pool(config: Config, address: IPv4Address) -> Config:
    """Returns the entry of a network's `ipam` section whose subnet contains an address."""
    for network in (config.get("networks") or {}).values():
        ipam = (network or {}).get("ipam") or {}
        for pool in ipam.get("config") or ():
            if pool.get("subnet") and address in ip_network(pool["subnet"], strict=False):
                return dict(pool)
    return {"subnet": f"{address}/24"}  # the subnet of an external network is not in the file


def _choose_gateway(pool: Config, network: IPv4Network, taken: Collection[IPv4Address]) -> IPv4Address:
    """Returns the gateway in the file, or else a free address. Raises StopIteration if the subnet is full."""
    if pool.get("gateway"):
        return IPv4Address(pool["gateway"])
    usual = network[1]
    return next(_free_addresses(network, taken)) if usual in taken else usual


def _free_addresses(network: IPv4Network, taken: Collection[IPv4Address]) -> Iterator[IPv4Address]:
    """Yields the host addresses that are not taken, highest first."""
    for index in range(network.num_addresses - 2, 0, -1):
        if network[index] not in taken:
            yield network[index]

"""etcd as a system under test, accessed through its JSON gateway."""

from raftstorm.harness.systems.etcd.system import SYSTEM, EtcdSystem

__all__ = ["SYSTEM", "EtcdSystem"]

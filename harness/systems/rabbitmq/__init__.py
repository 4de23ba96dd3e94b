"""RabbitMQ quorum queues as a system under test. Each queue has its own Raft group."""

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.install_advice import install_command

try:
    import pamqp  # noqa: F401
except ImportError as error:
    raise CannotRun(f"--system rabbitmq needs pamqp, which is not installed: `{install_command('pamqp')}`.") from error

from raftstorm.harness.systems.rabbitmq.system import SYSTEM, RabbitSystem

__all__ = ["SYSTEM", "RabbitSystem"]

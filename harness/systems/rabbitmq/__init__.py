"""RabbitMQ quorum queues as a system under test. Each queue has its own Raft group."""

from raftstorm.harness.errors import CannotRun

try:
    import pamqp  # noqa: F401
except ImportError as error:
    raise CannotRun("--system rabbitmq needs pamqp, which is not installed: pip install pamqp.") from error

from raftstorm.harness.systems.rabbitmq.system import SYSTEM, RabbitSystem

__all__ = ["SYSTEM", "RabbitSystem"]

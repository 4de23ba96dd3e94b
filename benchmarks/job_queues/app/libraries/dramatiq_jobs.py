import common
import dramatiq
from dramatiq.brokers.redis import RedisBroker
from redis import Redis

# The messages of a worker without a heartbeat are requeued by maintenance, which here follows every tenth command.
client = Redis.from_url(common.REDIS_URL, **common.REDIS_OPTIONS)
dramatiq.set_broker(RedisBroker(client=client, heartbeat_timeout=10_000, maintenance_chance=100_000))


@dramatiq.actor(min_backoff=1000, max_backoff=5000)
def job(key, element):
    common.work(key, element)


def enqueue(key, element):
    job.send(key, element)

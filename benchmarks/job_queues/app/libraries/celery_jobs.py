import common
from celery import Celery

app = Celery("jobs", broker=common.REDIS_URL)
app.conf.update(
    task_acks_late=True,
    task_reject_on_worker_lost=common.REQUEUE,
    broker_connection_retry_on_startup=True,
    broker_connection_max_retries=None,
    broker_transport_options={"visibility_timeout": 5, **common.REDIS_OPTIONS},
)


@app.task
def job(key, element):
    common.work(key, element)


def enqueue(key, element):
    job.delay(key, element)

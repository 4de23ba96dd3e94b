import common
import procrastinate

STALLED_S = 5
app = procrastinate.App(
    connector=procrastinate.PsycopgConnector(conninfo=common.DATABASE_URL),
    worker_defaults={
        "update_heartbeat_interval": 1,
        "stalled_worker_timeout": STALLED_S,
        "fetch_job_polling_interval": 1,
    },
)


@app.task(retry=True)
def job(key, element):
    common.work(key, element)


if common.REQUEUE:

    @app.periodic(cron="* * * * * */3")
    @app.task
    async def retry_stalled_jobs(timestamp):
        for stalled in await app.job_manager.get_stalled_jobs(seconds_since_heartbeat=STALLED_S):
            await app.job_manager.retry_job(stalled)


def migrate():
    with app.open():
        app.schema_manager.apply_schema()


def connect():
    app.open()


def enqueue(key, element):
    job.defer(key=key, element=element)

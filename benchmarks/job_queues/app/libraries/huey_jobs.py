import common
from huey import RedisHuey

huey = RedisHuey("jobs", url=common.REDIS_URL)


@huey.task()
def job(key, element):
    common.work(key, element)


def enqueue(key, element):
    job(key, element)

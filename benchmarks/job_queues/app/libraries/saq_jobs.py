import asyncio
import threading

import common
from saq import Queue

queue = Queue.from_url(common.DATABASE_URL)
loop = asyncio.new_event_loop()
"""The front end has threads, and calls the library on this loop."""


async def job(context, *, name, element):
    await asyncio.to_thread(common.work, name, element)


settings = {"queue": queue, "functions": [job], "concurrency": 10, "timers": {"sweep": 3}}


def call(coroutine):
    return asyncio.run_coroutine_threadsafe(coroutine, loop).result()


def connect():
    threading.Thread(target=loop.run_forever, daemon=True).start()
    call(queue.connect())


def migrate():
    connect()
    call(queue.init_db())
    call(queue.disconnect())


def enqueue(key, element):
    call(queue.enqueue("job", name=key, element=element, retries=10, timeout=5))

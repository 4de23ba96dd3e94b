"""The front end. It enqueues a job for each request."""

import jobs
from common import serve

getattr(jobs, "connect", lambda: None)()
serve(8000, get=lambda key: "ready", post=jobs.enqueue)

"""The outside service that jobs call. It gets no faults, and lists the jobs that ran."""

import random
import time
from collections import defaultdict

from common import serve

LATENCY_S = (0.01, 0.05)
"""That of a call to a remote service, which is all the time that a job takes."""
done = defaultdict(list)


def get(key):
    if key == "price":
        time.sleep(random.uniform(*LATENCY_S))
    return done[key]


serve(9000, get, post=lambda key, element: done[key].append(element))

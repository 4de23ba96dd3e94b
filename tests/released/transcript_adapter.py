"""An adapter that records the conversation with another one: each request, and its response on the next line.

Usage: transcript_adapter.py TRANSCRIPT COMMAND ...
"""

import subprocess
import sys


def record(path, command):
    adapter = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    with open(path, "w") as transcript:
        for request in sys.stdin:
            print(request, end="", file=adapter.stdin, flush=True)
            response = adapter.stdout.readline()
            print(request + response, end="", file=transcript, flush=True)
            print(response, end="", flush=True)


if __name__ == "__main__":
    record(sys.argv[1], sys.argv[2:])

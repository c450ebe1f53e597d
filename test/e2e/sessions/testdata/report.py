"""The parts that the client programs in Python share; see drivers_test.go."""

import os
import random
import sys
import time

CLIENTS = 4
PROGRAM = int(sys.argv[1])


def rest(client, n):
    """Returns the seconds for which a client rests before request n."""
    return 0.01 if client == 0 or n <= 6 else random.uniform(0, 1.5)


class Request:
    """A context manager that reports a request. An exception is reported, and not raised again."""

    def __init__(self, client, n):
        self.client, self.n, self.key = client, n, n % 100
        self.committed = False
        self.got = []

    def __enter__(self):
        self.began = time.time()
        return self

    def __exit__(self, kind, error, traceback):
        want = [PROGRAM, self.client, self.n, 1000 + self.key, 2000 + self.key]
        if error is not None:
            result = f"error: {error!r}".replace("\n", " ")
        elif self.got != want:
            result = f"wrong answer: {self.got} instead of {want}"
        else:
            result = "ok"
        times = f"{self.began * 1000:.0f} {time.time() * 1000:.0f}"
        os.write(1, f"{self.client} {self.n} {times} {self.committed} {result}\n".encode())
        return isinstance(error, Exception)

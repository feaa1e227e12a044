"""Runs the functions marked with @case, one after the other, and says of each what go test would say."""
import os
import random
import socket
import sys
import time
import traceback

BROKERS = os.environ["BROKERS"]
REPLICAS = int(os.environ.get("REPLICAS", "1"))
RUN = "%x" % (time.time_ns() // 1000)  # makes names that no other run has
_cases = []


class Skip(Exception):
    """The client cannot do this, whatever the broker."""


def case(f):
    _cases.append(f)
    return f


def name(text):
    return "%s-%s" % (text, RUN)


def equal(got, want):
    if got != want:
        raise AssertionError("got %.500r, want %.500r" % (got, want))


def until(seconds, ready):
    """Asks until the answer is true, and gives it."""
    end = time.monotonic() + seconds
    while True:
        got = ready()
        if got:
            return got
        if time.monotonic() > end:
            raise AssertionError("not within %d s: %r" % (seconds, got))
        time.sleep(0.1)


def free_ports(n):
    """n ports below those that the system gives to connections."""
    found = []
    for port in random.sample(range(20000, 29000), 1000):
        if len(found) == n:
            break
        with socket.socket() as s:
            if s.connect_ex(("127.0.0.1", port)):
                found.append(port)
    return found


def main(run=lambda f: f()):
    only = sys.argv[1:]
    for f in _cases:
        if only and f.__name__ not in only:
            continue
        start, word = time.monotonic(), "PASS"
        try:
            run(f)
        except Skip:
            word = "SKIP"
        except Exception:  # whatever a client throws is the answer
            word = "FAIL"
            traceback.print_exc(limit=-4, file=sys.stdout)
        print("--- %s: %s (%.2fs)" % (word, f.__name__, time.monotonic() - start), flush=True)

"""Print N free loopback ports, each the first of RUN that are free (default 1).

They lie below those that the system gives to connections, from 32768 on: one of these
may be taken again before the broker listens.
"""
import random
import socket
import sys

count, run = int(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else 1
kept, firsts = [], []
for first in random.sample(range(20000, 32000, run), 1000):
    mine = []
    try:
        for i in range(run):
            s = socket.socket()
            mine.append(s)
            s.bind(("127.0.0.1", first + i))
        firsts.append(first)
    except OSError:
        pass
    kept += mine  # open until the end, so that no two are the same
    if len(firsts) == count:
        break
else:
    sys.exit("found no %d free ports, %d in a row" % (count, run))
print(*firsts)

"""A relay between a link and Kafka. It notes the kinds of requests, and can hold back a request or its response."""
import contextlib
import socket
import struct

from processes import background, endpoint

PRODUCE, FETCH, OFFSET_COMMIT, OFFSET_FETCH, INIT_PRODUCER_ID, WRITE_MARKERS, ALTER_CONFIGS = 0, 1, 8, 9, 22, 27, 44
WRITES = {PRODUCE, OFFSET_COMMIT, INIT_PRODUCER_ID, WRITE_MARKERS, ALTER_CONFIGS}


def read_frame(stream):
    size = stream.read(4)
    if len(size) < 4:
        raise ConnectionError("closed")
    return size + stream.read(int.from_bytes(size, "big"))


class Relay:
    def __init__(self):
        self.reset()

    def reset(self):
        self.keys = set()
        # intercept returns the response. deliver() gets it from Kafka, and an OSError closes the connection.
        self.intercept = lambda key, request, deliver: deliver()

    def listen(self, addr, broker):
        background(self.accept, socket.create_server(endpoint(addr)), broker)

    def accept(self, server, broker):
        while True:
            background(self.serve, server.accept()[0], broker)

    def serve(self, client, broker):
        """Passes on one request at a time, as Kafka handles them."""
        with contextlib.suppress(OSError), client, socket.create_connection(endpoint(broker)) as kafka, \
                client.makefile("rb") as requests, kafka.makefile("rb") as responses:
            def deliver():
                kafka.sendall(request)
                return read_frame(responses)

            while True:
                request = read_frame(requests)
                key, = struct.unpack_from(">h", request, 4)
                self.keys.add(key)
                client.sendall(self.intercept(key, request, deliver))

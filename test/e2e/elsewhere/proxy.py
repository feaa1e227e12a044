"""The way between the brokers and a catalog. It requires OAuth2 tokens that soon expire, and breaks requests on order.

With a secret it also requires signatures, as AWS does.
"""
import collections
import http.client
import http.server
import json
import random
import threading
import time

import signature

# A token is refused after this time, although its answer has promised an hour.
TOKEN_SECONDS = 20
FAULTS = ("lost reply", "error after the commit", "conflict", "too many requests", "late commit")


class Proxy(http.server.ThreadingHTTPServer):
    def __init__(self, port, target, seed, secret):
        super().__init__(("127.0.0.1", port), Handler)
        self.target, self.secret, self.random = target, secret, random.Random(seed)
        self.fault_rate, self.away, self.counts = 0, False, collections.Counter()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, *_):
        """A broker that was killed has left."""


class Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def answer(self, status, body, **headers):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), "Content-Type": "application/json", **headers}.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(body)

    def refuse(self, status, kind, **headers):
        self.answer(status, json.dumps({"error": {"code": status, "type": kind, "message": "made by the test"}}).encode(), **headers)

    def forward(self, body):
        to = http.client.HTTPConnection("127.0.0.1", self.server.target, timeout=120)
        to.request(self.command, self.path, body, {k: v for k, v in self.headers.items() if k not in ("Authorization", "Accept-Encoding")})
        got = to.getresponse()
        return got.status, got.read()

    def do_GET(self):
        proxy, body = self.server, self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if proxy.away:
            return None
        if proxy.secret:
            good = signature.is_signed(self.command, self.path, self.headers, body, proxy.secret)
            proxy.counts["good signature" if good else "bad signature"] += 1
            if not good:
                return self.refuse(403, "InvalidSignatureException")
        if self.path.endswith("/oauth/tokens"):
            return self.answer(200, json.dumps({"access_token": str(time.time()), "expires_in": 3600}).encode())
        if time.time() - float(self.headers["Original-Authorization" if proxy.secret else "Authorization"].split()[1]) > TOKEN_SECONDS:
            proxy.counts["expired token"] += 1
            return self.refuse(401, "NotAuthorizedException")
        fault = None
        if self.command == "POST" and "/tables/" in self.path:
            fault = proxy.random.choice(FAULTS) if proxy.random.random() < proxy.fault_rate else None
            proxy.counts[fault or "commit"] += 1
        match fault:
            case "conflict":
                self.refuse(409, "CommitFailedException")
            case "too many requests":
                self.refuse(429, "SlowDownException", Retry_After="2")
            case "late commit":
                threading.Timer(proxy.random.random() * 3, self.forward, [body]).start()
            case "lost reply":
                self.forward(body)
            case "error after the commit":
                self.forward(body)
                self.refuse(500, "CommitStateUnknownException")
            case _:
                self.answer(*self.forward(body))

    do_POST = do_GET

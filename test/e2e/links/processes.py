"""Processes, ports and waits."""
import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import threading
import time

from confluent_kafka import KafkaException

WORK = pathlib.Path(tempfile.mkdtemp(prefix="tidewater-migrate-"))
PATIENCE = int(os.environ.get("PATIENCE", 180))  # seconds
JAVA = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
started, running = time.monotonic(), []


def step(text):
    print("%4d s  %s" % (time.monotonic() - started, text), flush=True)


def equal(got, want, what):
    assert got == want, f"{what}: got {got!r:.1000}, want {want!r:.1000}"


def until(what, ready):
    """Returns the first true result of ready. Failed assertions and requests count as false."""
    began = time.monotonic()
    while True:
        try:
            if got := ready():
                return got
        except (AssertionError, KafkaException, OSError) as e:
            got = e
        waited = time.monotonic() - began
        assert waited < PATIENCE, f"gave up waiting for {what}: {got}"
        time.sleep(min(0.1 + waited / 10, 2))


def becomes(read, want, what):
    until(what, lambda: equal(read(), want, "at last") or True)


def run(*command, code=0, timeout=PATIENCE, stderr=False):
    """Returns the output of a command, with its standard error on request or if it must fail."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout)
    assert done.returncode == code, f"{' '.join(map(str, command))}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout + (done.stderr if code or stderr else "")


def jars(*project):
    return run("test/e2e/kafka-jars", *project, timeout=None).strip() + "/*"


def start(log, *command):
    with open(log, "ab") as out:
        running.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=out, start_new_session=True))
    return running[-1]


def kill(*processes, how=signal.SIGKILL):
    for p in processes:
        if p.poll() is None:
            os.killpg(p.pid, how)
    for p in processes:
        p.wait(PATIENCE)


def kill_all(keep=()):
    kill(*(p for p in running if p not in keep))


def background(work, *args):
    threading.Thread(target=work, args=args, daemon=True).start()


ports = iter(run(sys.executable, "test/e2e/ports.py", "300").split())


def address(host="127.0.0.1"):
    return f"{host}:{next(ports)}"


def endpoint(addr):
    return "127.0.0.1", int(addr.split(":")[1])


class Log:
    """A named pipe that is copied to a file. Unlike a file, it can make its writer wait."""

    def __init__(self, file):
        self.file, self.pipe = file, file.with_suffix(".pipe")
        os.mkfifo(self.pipe)
        self.fd = os.open(self.pipe, os.O_RDWR | os.O_NONBLOCK)
        self.lock, self.text, self.stalled = threading.Lock(), "", False
        background(self.copy)

    def copy(self):
        while self.pipe.exists():
            self.read()
            time.sleep(0.2)

    def read(self):
        """Returns all that was written so far."""
        with self.lock, contextlib.suppress(BlockingIOError):
            while not self.stalled:
                more = os.read(self.fd, 1 << 16).replace(b"\0", b"").decode(errors="replace")
                self.text += more
                with open(self.file, "a") as f:
                    f.write(more)
        return self.text

    def stall(self):
        """Fills the pipe, so that the next line waits until resume."""
        with self.lock, contextlib.suppress(BlockingIOError):
            self.stalled = True
            while True:
                os.write(self.fd, b"\0")

    def resume(self):
        self.stalled = False

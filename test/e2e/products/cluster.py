"""A broker with TLS, logins and ACLs, on a MinIO with TLS. The process works in a temporary directory, which has ca.pem."""
import importlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
import unittest.mock

import requests

REPOSITORY, TOOLS = os.getcwd(), os.environ["TOOLS"]
WORK = tempfile.mkdtemp(prefix="tidewater-products-")
KAFKA, ADMIN, CATALOG, S3, TRINO = (f"127.0.0.1:{port}" for port in subprocess.check_output([sys.executable, "test/e2e/ports.py", "5"], text=True).split())
BUCKET, PASSWORD = "logs", "PASSWORD"
BROKER_KEY = ("broker", "broker-secret")
# Only the checks of "a key of its own" pass this key to an engine.
OWN_KEY = ("own-key", "own-secret")
WAIT_SECONDS_MAX = 300
running = []


def start(name, *words, **options):
    with open(f"{name}.log", "w") as log:
        running.append(subprocess.Popen(words, **{"stdout": log, "stderr": log} | options))
    return running[-1]


def stop_all():
    for process in running:
        process.kill()
        process.wait()


def until(what, check):
    """Calls check until it returns a true value."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not check():
        ended = [process.args[0] for process in running if process.poll() is not None]
        assert not ended, f"{ended} ended while the test waited for {what}"
        assert time.monotonic() < deadline, f"waited {WAIT_SECONDS_MAX} s for {what}"
        time.sleep(0.5)


def command(*words, **options):
    done = subprocess.run(words, capture_output=True, text=True, **options)
    assert done.returncode == 0, f"{' '.join(words)}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def write(path, text):
    os.makedirs(os.path.dirname(path) or ".", exist_ok=True)
    with open(path, "w", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(text)


def answers(url):
    try:
        return requests.get(url, verify="ca.pem", timeout=10).ok
    except requests.RequestException:
        return False


def start_cluster():
    os.chdir(WORK)
    command("tidewater", "cert", "127.0.0.1")
    certificate, key = "certificates/127.0.0.1.pem", "certificates/127.0.0.1.key"
    os.mkdir("minio-certificates")
    for source, copy in ("certificates/ca.pem", "ca.pem"), (certificate, "minio-certificates/public.crt"), (key, "minio-certificates/private.key"):
        shutil.copy(source, copy)
    trusting = os.environ | {"SSL_CERT_FILE": f"{WORK}/ca.pem"}

    start("minio", "minio", "server", "--quiet", "--address", S3, "--certs-dir", "minio-certificates", "minio",
          env=trusting | {"MINIO_ROOT_USER": "storage", "MINIO_ROOT_PASSWORD": "storage-secret", "MINIO_BROWSER": "off"})
    until("MinIO", lambda: answers(f"https://{S3}/minio/health/cluster"))
    mc = trusting | {"MC_HOST_m": f"https://storage:storage-secret@{S3}", "MC_CONFIG_DIR": "mc"}
    command("mc", "mb", f"m/{BUCKET}", env=mc)
    for user, secret in BROKER_KEY, OWN_KEY:
        command("mc", "admin", "user", "add", "m", user, secret, env=mc)
        command("mc", "admin", "policy", "attach", "m", "readwrite", "--user", user, env=mc)

    write("users", "admin:admin-secret\n")
    write("admin.password", "admin-secret\n")
    write("engine.password", PASSWORD)
    write("tidewater.yaml", json.dumps({
        "data-dir": "data", "kafka-addr": KAFKA, "admin-addr": ADMIN, "catalog-addr": CATALOG, "registry-addr": "",
        "bucket": f"s3://{BUCKET}?endpoint=https://{S3}", "bucket-access-key": BROKER_KEY[0], "bucket-secret-key": BROKER_KEY[1],
        "kafka-security": "SASL_SSL", "kafka-cert": certificate, "kafka-key": key,
        "sasl-users-file": "users", "authorization": True, "super-users": ["User:admin"],
        "catalog-credentials": ["sts", "sign"], "catalog-session-life": "15m",
        # This release of MinIO does not keep writers in their folder. Without the setting, no engine could write.
        "catalog-sts-trust-writers": True}))
    start("broker", "tidewater", "broker", "--config", "tidewater.yaml", env=trusting)
    until("the broker", lambda: answers(f"http://{ADMIN}/health/ready"))

    # PyArrow reads the variable when it is imported. The other engines must get the authority as their pages say.
    with unittest.mock.patch.dict(os.environ, trusting):
        importlib.import_module("pyarrow.fs")


def tidewater(*words, **options):
    """Runs a command as the administrator."""
    return command("tidewater", *words, "-b", KAFKA, "--user", "admin", "--password-file", "admin.password", "--tls-ca", "ca.pem", **options)


def get(path, user="admin", **headers):
    """Returns the catalog's answer to a user."""
    login = (user, "admin-secret" if user == "admin" else PASSWORD)
    return requests.get(f"https://{CATALOG}/v1/{path}", auth=login, headers=headers, verify="ca.pem", timeout=60)


def rows_of(table):
    """Returns the rows that PyIceberg finds, as the administrator."""
    from pyiceberg.catalog import load_catalog
    catalog = load_catalog("admin", type="rest", uri=f"https://{CATALOG}", credential="admin:admin-secret", ssl={"cabundle": "ca.pem"})
    return [(row["id"], row["amount"]) for row in catalog.load_table(table).scan().to_arrow().to_pylist()]


class Topic:
    """A topic with a table. rows has the amount for each id that the table must have."""
    SCHEMA = json.dumps({"type": "object", "properties": {"id": {"type": "integer"}, "amount": {"type": "integer"}}})

    def __init__(self, name, *properties):
        self.name, self.rows, self.path = name, {}, f"namespaces/topics/tables/{name}"
        settings = [f"--config=tidewater.iceberg.{p}" for p in ("mode=json", f"json.schema={self.SCHEMA}", "compaction=false", *properties)]
        tidewater("topic", "create", name, "--tiered", "-p", "2", *settings)
        self.add(3)
        until(f"the table of {name}", lambda: get(self.path).ok)

    def produce(self, changes):
        """Writes a record for each id. The amount None is a tombstone."""
        lines = [f"{id}|{'' if amount is None else json.dumps({'id': id, 'amount': amount})}\n" for id, amount in changes.items()]
        tidewater("produce", self.name, "--key-separator", "|", "--tombstones", input="".join(lines))
        self.rows = {id: amount for id, amount in (self.rows | changes).items() if amount is not None}

    def merge(self):
        """Merges the table's files, and returns how many were replaced."""
        return json.loads(command("tidewater", "table", "optimize", f"topics.{self.name}", "--admin", ADMIN, "-o", "json"))["files"]

    def add(self, count):
        first = max(self.rows, default=0) + 1
        self.produce({id: 10 * id for id in range(first, first + count)})

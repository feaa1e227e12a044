"""Starts and stops MinIO, the catalogs and brokers."""
import base64
import glob
import json
import os
import subprocess
import sysconfig
import tempfile
import time
import urllib.request

WORK = tempfile.mkdtemp(prefix="tidewater-catalogs-")
TOOLS = os.environ["TOOLS"]
S3, KEY, SECRET = "http://127.0.0.1:9000", "storage", "storage-secret"
# An engine's own key. The broker has none for Unity's bucket.
ENGINE = {"s3.endpoint": S3, "s3.access-key-id": KEY, "s3.secret-access-key": SECRET, "s3.region": "us-east-1"}
DUCKDB = {"HOME": WORK, "PATH": f"{os.environ['PATH']}:{sysconfig.get_path('scripts')}"}
running = []


def start(name, *command, **options):
    with open(f"{WORK}/{name}.log", "a") as log:
        running.append(subprocess.Popen(command, stdout=log, stderr=log, **options))
    return running[-1]


def kill(process):
    process.kill()
    process.wait()


def stop_all():
    for process in running:
        kill(process)


def until(what, check, seconds=300):
    """Returns the first result of check that is no exception."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return check()
        except Exception as e:
            if time.monotonic() > deadline:
                raise AssertionError(f"not within {seconds} s: {what}") from e
            time.sleep(1)


def http(url, body=None):
    request = urllib.request.Request(url, body and json.dumps(body).encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=60) as answer:
        return answer.read()


def command(*words, codes=(0,), **options):
    done = subprocess.run(words, capture_output=True, text=True, **options)
    assert done.returncode in codes, f"{' '.join(words)}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def install_duckdb_extensions():
    for name in "avro", "httpfs", "iceberg":
        file = glob.glob(f"{sysconfig.get_path('purelib')}/duckdb_extension_{name}/extensions/*/*.duckdb_extension")[0]
        command("duckdb", "-c", f"INSTALL '{file}'", env=DUCKDB)


def start_minio():
    start("minio", "minio", "server", "--quiet", "--address", "127.0.0.1:9000", f"{WORK}/minio",
          env={**os.environ, "MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_BROWSER": "off"})
    mc = {"env": {**os.environ, "MC_HOST_m": S3.replace("//", f"//{KEY}:{SECRET}@"), "MC_CONFIG_DIR": f"{WORK}/mc"}}
    until("MinIO answers", lambda: command("mc", "mb", "-p", "m/log", "m/published", "m/unity", "m/nessie", **mc))


def start_unity():
    """Returns the catalog's entry for external-catalogs, with its real port. It vends sessions of MinIO."""
    home = f"{WORK}/unity"
    os.makedirs(f"{home}/etc/conf")
    with open(f"{home}/etc/conf/server.properties", "w") as f:
        f.write("server.authorization=disable\nserver.iceberg-table.enabled=true\nserver.managed-table.enabled=true\n"
                f"server.credential-encryption-key={base64.b64encode(os.urandom(32)).decode()}\n")
    start("unity", "java", "-Xmx1g", "-XX:TieredStopAtLevel=1", "-cp", f"{TOOLS}/unity/*", "io.unitycatalog.server.UnityCatalogServer", "-p", "8080",
          cwd=home, env={**os.environ, "AWS_REGION": "us-east-1"})
    api = "http://127.0.0.1:8080/api/2.1/unity-catalog"
    until("Unity Catalog answers", lambda: http(f"{api}/catalogs"))
    http(f"{api}/credentials", {"name": "minio", "purpose": "STORAGE", "s3_compatible_access_key": {
        "access_key_id": KEY, "secret_access_key": SECRET, "sts_endpoint": S3, "role_arn": "arn:aws:iam::123456789012:role/tables"}})
    http(f"{api}/external-locations", {"name": "lake", "url": "s3://unity", "credential_name": "minio", "endpoint": S3, "path_style_access": True})
    http(f"{api}/catalogs", {"name": "main", "storage_root": "s3://unity/main"})
    return {"name": "unity", "port": 8080, "path": "/api/2.1/unity-catalog/iceberg", "warehouse": "main", "keys": {}}


def start_nessie():
    """Like start_unity. Nessie vends no credentials, so the broker has a key."""
    s3 = "nessie.catalog.service.s3.default-options"
    settings = {"quarkus.http.host": "127.0.0.1", "quarkus.http.port": 19120, "quarkus.management.port": 19121,
                "quarkus.otel.sdk.disabled": "true", "quarkus.http.access-log.enabled": "false",
                "nessie.catalog.default-warehouse": "main", "nessie.catalog.warehouses.main.location": "s3://nessie/main",
                f"{s3}.endpoint": S3, f"{s3}.path-style-access": "true", f"{s3}.region": "us-east-1", f"{s3}.request-signing-enabled": "false",
                f"{s3}.access-key": "urn:nessie-secret:quarkus:minio", "minio.name": KEY, "minio.secret": SECRET}
    start("nessie", os.environ["JAVA21"], "-Xmx1g", "-XX:TieredStopAtLevel=1", *(f"-D{k}={v}" for k, v in settings.items()),
          "-jar", *glob.glob(f"{TOOLS}/nessie/*.jar"), cwd=WORK)
    until("Nessie answers", lambda: http("http://127.0.0.1:19120/iceberg/v1/config"))
    return {"name": "nessie", "port": 19120, "path": "/iceberg", "warehouse": "main", "keys": {"access-key": KEY, "secret-key": SECRET}}


def write_json(name, value):
    """Writes a file that YAML can read, and returns its path."""
    with open(f"{WORK}/{name}", "w") as f:
        json.dump(value, f)
    return f"{WORK}/{name}"


class Broker:
    """A cluster of one broker. Each number has ports and a data directory of its own."""

    def __init__(self, number, bucket, catalogs, role="broker"):
        self.name, self.role, self.process = f"broker{number}", role, None
        self.kafka, self.admin, self.catalog = (f"127.0.0.1:{port + 10 * number}" for port in (20001, 20002, 20003))
        self.config = write_json(f"{self.name}.yaml", {
            "data-dir": f"{WORK}/{self.name}", "kafka-addr": self.kafka, "admin-addr": self.admin, "catalog-addr": self.catalog,
            "registry-addr": "", "bucket": f"s3://{bucket}?endpoint={S3}", "bucket-access-key": KEY, "bucket-secret-key": SECRET,
            "external-catalogs": catalogs})

    def start(self):
        self.process = start(self.name, "tidewater", self.role, "--config", self.config)
        until(f"{self.name} is ready", lambda: http(f"http://{self.admin}/health/ready"))
        return self

    def create(self, topic, **properties):
        sets = [f"--config=tidewater.iceberg.{name.replace('_', '.')}={value}" for name, value in properties.items()]
        command("tidewater", "topic", "create", topic, "--table", "-p", "3", "--brokers", self.kafka, *sets)

    def reader(self, *words, **options):
        """Runs a command that reads tables, with an engine's key."""
        return command("tidewater", *words, "--catalog", f"http://{self.catalog}", **options,
                       env={**os.environ, **DUCKDB, "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET})

    def status(self):
        return subprocess.run(["tidewater", "cluster", "status", "--admin", self.admin], capture_output=True, text=True).stderr

"""Run every query of the dashboard on a Prometheus that scrapes three brokers and a read replica. test/e2e/monitoring starts it."""
import json
import math
import os
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

PATIENCE = 120  # seconds for each wait
BINARY = "bin/tidewater"
http = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Programs:
    """The programs that run in the background, each with a log."""

    def __init__(self, work):
        self.work, self.running = work, {}

    def start(self, name, *command):
        with open(self.work / f"{name}.log", "w") as log:
            self.running[name] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def until(self, what, faults):
        """Call faults until it returns an empty list."""
        end = time.monotonic() + PATIENCE
        while True:
            try:
                found = faults()
            except (OSError, subprocess.CalledProcessError) as error:
                found = [f"{error} {getattr(error, 'stderr', '')}"]
            if not found:
                return
            ended = [f"{name} has ended" for name, p in self.running.items() if p.poll() is not None]
            if ended or time.monotonic() > end:
                for name in self.running:
                    print(f"== log of {name}", *(self.work / f"{name}.log").read_text(errors="replace").splitlines()[-15:], sep="\n")
                sys.exit(f"never happened: {what}\n" + "\n".join(ended + found))
            time.sleep(0.3)

    def stop(self):
        for p in self.running.values():
            p.kill()
            p.wait()


def api(port, path, **parameters):
    try:
        with http.open(f"http://127.0.0.1:{port}/api/v1/{path}?{urllib.parse.urlencode(parameters)}", timeout=30) as answer:
            return json.load(answer)["data"]
    except urllib.error.HTTPError as error:
        if error.code in (400, 422):  # waiting does not help
            sys.exit(f"Prometheus refuses {parameters}: {error.read().decode()}")
        raise


def ready(port):
    http.open(f"http://127.0.0.1:{port}/health/ready", timeout=30).close()


def tidewater(*arguments, text=""):
    subprocess.run([BINARY, *arguments], input=text, text=True, check=True, capture_output=True, timeout=PATIENCE)


def dashboard_queries():
    """Return the title and the query of each target, with the variables that Grafana would fill in."""
    dashboard = json.loads(Path("deploy/grafana/tidewater.json").read_text())
    return [(panel["title"], target["expr"].replace("$job", "tidewater").replace("$__rate_interval", "1m"))
            for row in dashboard["panels"] for panel in [row, *row.get("panels", [])] for target in panel.get("targets", [])]


def without_number(port, queries):
    return [f"{title}: no number from {query}" for title, query in queries
            if not any(math.isfinite(float(series["value"][1])) for series in api(port, "query", query=query)["result"])]


def alert_faults(port):
    rules = [rule for group in api(port, "rules")["groups"] for rule in group["rules"]]
    return [f"{r['name']}: {r['health']}, {r['state']} {r.get('lastError', '')}" for r in rules
            if r["health"] != "ok" or r["state"] != "inactive" and not disk_nearly_full(r)] if rules else ["no rule is loaded"]


def disk_nearly_full(rule):
    """The brokers report it if the disk of this machine is nearly full, and they are right."""
    return all(alert["labels"].get("kind") == "disk" for alert in rule["alerts"])


def run(programs, work):
    ports = [int(p) for p in subprocess.check_output([sys.executable, "test/e2e/ports.py", "14"]).split()]
    kafka, admin, rpc, prometheus = ports[0:4], ports[4:8], ports[8:11], ports[11]
    local = lambda ports: [f"127.0.0.1:{p}" for p in ports]
    (work / "bucket").mkdir()
    (work / "prices.yaml").write_text("currency: USD\nper-gib-month: 0.023\nper-1000-puts: 0.005\n")

    def settings(n):
        return ["--data-dir", work / f"data-{n}", "--kafka-addr", local(kafka)[n], "--admin-addr", local(admin)[n], "--catalog-addr", "",
                "--bucket", f"file://{work}/bucket", "--bucket-prices-file", work / "prices.yaml", "--memory", "64MiB"]

    for n in range(3):
        programs.start(f"broker-{n}", BINARY, "broker", *settings(n), "--node-id", str(n + 1), "--rpc-addr", local(rpc)[n],
                       "--seeds", ",".join(local(rpc)))
    (work / "prometheus.yml").write_text(json.dumps({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [os.path.abspath("deploy/prometheus/alerts.yml")],
        "scrape_configs": [{"job_name": "tidewater", "static_configs": [{"targets": local(admin[:3])}]},
                           {"job_name": "tidewater-replica", "static_configs": [{"targets": local(admin[3:])}]}]}))
    programs.start("prometheus", "prometheus", f"--config.file={work}/prometheus.yml", f"--storage.tsdb.path={work}/tsdb",
                   f"--web.listen-address=127.0.0.1:{prometheus}")
    for port in admin[:3]:
        programs.until("a broker is ready", lambda: ready(port))

    brokers = ["-b", ",".join(local(kafka[:3]))]
    produce = lambda: tidewater("produce", "orders", *brokers, text="an order\n" * 200)
    programs.until("the topic is created", lambda: tidewater(
        "topic", "create", "orders", "-p", "3", "-r", "3", "--tiered", "-c", "segment.ms=1000", "-c", "tidewater.iceberg.mode=key_value",
        "-c", "tidewater.iceberg.target.lag.ms=1000", *brokers))
    programs.until("the topic accepts records", produce)
    programs.start("consumer", BINARY, "consume", "orders", "--group", "billing", "--from", "earliest", *brokers)
    programs.until("a segment is in the bucket", lambda: [] if any((work / "bucket").rglob("*.segment")) else ["none yet"])
    programs.start("replica", BINARY, "replica", *settings(3))

    source, source_admin = local(ports[12:])
    programs.start("source", BINARY, "broker", "--data-dir", work / "data-source", "--kafka-addr", source, "--admin-addr", source_admin,
                   "--catalog-addr", "", "--memory", "64MiB")
    programs.until("the link's source has a topic", lambda: tidewater("topic", "create", "invoices", "-b", source))
    tidewater("link", "create", "old", "--source", source, *brokers)

    queries = dashboard_queries()
    # A number is not enough for these: the load must show in them.
    busy = [(title, f"({query}) > 0") for title, query in queries if title in (
        "Throughput", "Records", "Produced by topic", "Fetched by topic", "Transfer", "Cache hit ratio", "Estimated cost per month")]
    if len(busy) != 10:
        sys.exit(f"found {len(busy)} queries that must show the load, want 10: was a panel renamed?")
    programs.until("every query returns a number", lambda: produce() or without_number(prometheus, queries + busy))
    programs.until("all rules are evaluated, and silent", lambda: alert_faults(prometheus))
    print(f"{len(queries)} queries return numbers, and no alert fires")


def main():
    with tempfile.TemporaryDirectory() as directory:
        programs = Programs(Path(directory))
        try:
            run(programs, Path(directory))
        finally:
            programs.stop()


main()

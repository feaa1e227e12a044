"""Each catalog gets a table with a row for each record, and one with a row for each key.

The faults: the proxy's, outages of the catalog, kill -9 of the broker, and commits of an engine. Then the cluster is restored
while the catalogs are away and the old broker still runs, and a replica is promoted. After each step, PyIceberg reads each table
through its catalog and compares it with the log.
"""
import json
import random
import time

from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import CommitFailedException, ValidationException
from pyiceberg.io.pyarrow import PyArrowFileIO

import load
import signature
from proxy import Proxy
from servers import ENGINE, Broker, command, kill, until, write_json


class Run:
    def __init__(self, catalogs, seed):
        self.random, self.proxies, self.entries, self.topics = random.Random(seed), [], [], {}
        for c in catalogs:
            secret = c["keys"].get("secret-key")  # a broker that has a key also signs with it
            self.proxies.append(Proxy(c["port"] + 100, c["port"], seed, secret))
            keys = write_json(f"{c['name']}-keys.yaml", {"client-id": "broker", "client-secret": "secret", **c["keys"]})
            self.entries.append({"name": c["name"], "uri": f"http://127.0.0.1:{c['port'] + 100}{c['path']}", "warehouse": c["warehouse"],
                                 "namespaces": ["topics"], "keys-file": keys, **({"sigv4": signature.SERVICE, "region": signature.REGION} if secret else {})})
            engine = RestCatalog(c["name"], uri=f"http://127.0.0.1:{c['port']}{c['path']}", warehouse=c["warehouse"], **ENGINE)
            for upsert in "none", "key":
                self.topics[f"{c['name']}_{upsert}"] = (c["name"], upsert, engine)
        self.broker = Broker(1, "log", self.entries).start()
        for topic, (catalog, upsert, _) in self.topics.items():
            self.broker.create(topic, catalog=catalog, upsert=upsert, target_lag_ms=3000)

    def set(self, **fields):
        for proxy in self.proxies:
            vars(proxy).update(fields)

    def table(self, topic):
        engine = self.topics[topic][2]
        names = [name for _, name in engine.list_tables("topics") if name.startswith(topic) and "dlq" not in name]
        table = engine.load_table(("topics", max(names)))
        table.io = PyArrowFileIO(ENGINE)  # Nessie names a reader that needs another package
        return table

    def writer(self):
        return load.Writer(self.broker, list(self.topics), self.random.random())

    def compare(self, moment):
        self.set(fault_rate=0, away=False)
        for topic, (_, upsert, _) in self.topics.items():
            records = load.read_log(self.broker, topic)
            want = load.expected_rows(records, upsert == "key")

            def equal():
                if f"topics.{topic} rebuild" in self.broker.status():
                    print(f"   {topic} has no snapshot to go back to, and is rebuilt")
                    command("tidewater", "table", "resolve", topic, "rebuild", "--admin", self.broker.admin)
                got = load.rows_of(self.table(topic))
                assert got == want, f"{topic} has {len(got)} rows, want {len(want)}; {sorted(set(got) ^ set(want))[:5]}\n{self.broker.status()}"

            until(f"{topic} equals its log", equal, 180)
            self.verify(topic, sum(value == b"no JSON" for *_, value in records))
            assert str(len(want)) in self.broker.reader("sql", f"select count(n) from {topic}", "--engine", "builtin").replace(",", "")
            self.check_duckdb(topic, len(want))
            assert "moved 0" in self.broker.reader("table", "replay", topic)  # no letter is JSON
            print(f"   {moment}: {topic} equals its log, {len(want)} rows")

    def verify(self, topic, invalid):
        """The invalid records are the only deviation. A table with one row per key passes once an operator has accepted them."""
        words = "verify", topic, "--brokers", self.broker.kafka
        report = {}

        def complete():
            report.update({"later_offsets": 0} | json.loads(self.broker.reader(*words, "--format", "json", codes=(0, 3))))
            assert report["differences"] or not report["later_offsets"], report

        until(f"{topic} has the last offset", complete)
        assert not report["differences"], report
        assert [(d["kind"], d["count"]) for d in report["deviations"]] == [("dead_letters", invalid)], (invalid, report)
        if report["deviations"][0]["open"]:
            command("tidewater", "table", "resolve", topic, "accept-deviations", "--admin", self.broker.admin)
        until(f"{topic} passes verify", lambda: self.broker.reader(*words))

    def check_duckdb(self, topic, rows):
        answer = self.broker.reader("sql", f"select count(n) + 0 as n from {topic}", "--engine", "duckdb", "-o", "json")
        assert json.loads(answer) == {"n": rows}, answer
        for listing in ["sql", "show tables", "--engine", "duckdb"], ["table", "list"]:
            assert topic in self.broker.reader(*listing)

    def engine_commits(self):
        """An engine's snapshot comes between the broker's. Nessie then shows only that one."""
        try:
            table = self.table(self.random.choice(list(self.topics)))
            table.append(table.scan(limit=0).to_arrow())
        except (CommitFailedException, ValidationException):  # the broker was first
            pass

    def faults(self, seconds):
        writer, end, counts = self.writer(), time.monotonic() + seconds, {}
        until("the tables have rows", lambda: [load.rows_of(self.table(topic))[0] for topic in self.topics])
        self.set(fault_rate=0.2)
        while time.monotonic() < end:
            fault = self.random.choice(["kill", "outage", "engine", "engine", "optimize"])
            counts[fault] = counts.get(fault, 0) + 1
            if fault == "kill":
                kill(self.broker.process)
                self.broker.start()
            elif fault == "outage":
                self.set(away=True)
                time.sleep(self.random.uniform(2, 25))
                self.set(away=False)
            elif fault == "engine":
                self.engine_commits()
            else:
                try:
                    command("tidewater", "table", "optimize", self.random.choice(list(self.topics)), "--admin", self.broker.admin)
                except AssertionError:
                    counts[fault] -= 1  # a fault has hit it
            time.sleep(self.random.uniform(2, 15))
        writer.stop()
        print(f"   {counts}, and in the catalogs {[dict(p.counts) for p in self.proxies]}")

    def restore(self):
        writer, old = self.writer(), self.broker
        time.sleep(8)
        self.set(away=True)
        self.broker = Broker(2, "log", self.entries)
        command("tidewater", "restore", "--config", self.broker.config, "--take-over")
        self.broker.start()
        writer.stop(0)
        writer = self.writer()
        until("the status names the tables", lambda: [self.broker.status().index(f"topics.{topic}") for topic in self.topics])
        self.set(away=False, fault_rate=0.2)
        time.sleep(15)
        writer.stop()
        self.compare("after a restore")
        kill(old.process)

    def promote(self):
        writer, old = self.writer(), self.broker
        self.broker = Broker(3, "log", self.entries, "replica").start()
        time.sleep(8)
        command("tidewater", "replica", "promote", "--admin", self.broker.admin, "--wait", "2m")
        writer.stop(0)
        until("the promoted broker is ready", lambda: self.broker.create("probe"))
        writer = self.writer()
        time.sleep(10)
        writer.stop()
        self.compare("after a promote")
        kill(old.process)
        kill(self.broker.process)


def run(catalogs, seconds, seed):
    r = Run(catalogs, seed)
    print(f"-- {seconds:.0f} s of faults")
    r.faults(seconds)
    r.compare("after the faults")
    print("-- restore")
    r.restore()
    print("-- promote")
    r.promote()
    assert not any(p.counts["bad signature"] for p in r.proxies), [p.counts for p in r.proxies]

"""Runs the pages of docs/products on a secured cluster: products ENGINE,...

Each engine has a user of its own, and no key for the bucket. The test checks that
  1. the engine lists and reads exactly the tables that its user may read, and changes none of them;
  2. each block of its page runs, and each "yes" and "no" in the page's table is true;
  3. the same process still reads exactly these tables, after the store has begun to refuse the engine's first keys.
"""
import os
import shutil
import signal
import sys
import time

import cluster
from cluster import S3, Topic, get, rows_of, tidewater, until
from engines import ENGINES

failures = []


def check(engine, what, call, *arguments):
    """Prints the result of a check, and returns whether it passed. A failure does not end the run."""
    began = time.monotonic()
    try:
        call(*arguments)
    except Exception as e:  # each engine has its own kinds
        failures.append(f"{engine.name}: {what}")
        print(f"FAIL {engine.name}: {what}: {type(e).__name__}: {str(e)[:1500]}")
        return False
    print(f"ok   {engine.name}: {what} ({time.monotonic() - began:.0f} s)")
    return True


def refused(messages, call, *arguments):
    try:
        result = call(*arguments)
    except Exception as e:
        assert any(message in str(e) for message in messages), f"want {messages}, got {e}"
        return
    raise AssertionError(f"want an error with {messages}, got {result}")


def numbers(rows):
    return sorted(tuple(map(int, row)) for row in rows)


def same(rows, topic):
    assert numbers(rows) == sorted(topic.rows.items()), f"{topic.name}: got {numbers(rows)}, want {sorted(topic.rows.items())}"


class Topics:
    """All users may read the shared topics. Each may also read one private topic, and read and write one editable topic."""

    def __init__(self, users):
        self.orders = Topic("orders")
        self.upserts = {version: Topic(f"prices_v{version}", "upsert=key", f"format.version={version}") for version in (2, 3)}
        for topic in self.upserts.values():
            topic.add(20)
            get(topic.path).raise_for_status()  # commits, so that the next records replace rows in a file
            topic.produce({1: 11, 2: None, 7: 77, 8: None})
        self.shared = [self.orders, *self.upserts.values()]
        self.private = {user: Topic(f"private_{user}") for user in (*users, "nobody")}
        self.editable = {user: Topic(f"editable_{user}") for user in users}
        for user in users:
            tidewater("user", "set", user, "--new-password-file", "engine.password")
            for topic in self.readable(user):
                tidewater("acl", "allow", f"User:{user}", "--operation", "read", "--topic", topic.name)
            for operation in "write", "alter":
                tidewater("acl", "allow", f"User:{user}", "--operation", operation, "--topic", self.editable[user].name)
            tidewater("acl", "allow", f"User:{user}", "--operation", "all", "--topic-prefix", f"analytics_{user}.")

    def readable(self, user):
        return [*self.shared, self.private[user], self.editable[user]]


class Checks:
    """The checks of one engine."""

    def __init__(self, engine, topics):
        self.engine, self.topics, self.held = engine, topics, None
        self.private, self.editable = topics.private[engine.name], topics.editable[engine.name]

    def listing(self):
        """Call it first: DuckDB also lists each name that a statement has tried."""
        listed = {name for name in self.engine.tables() if not name.endswith("__dlq")}
        assert listed == {topic.name for topic in self.topics.readable(self.engine.name)}, f"it lists {listed}"

    def access(self):
        engine = self.engine
        # No cache of the engine has these rows, so it needs keys that work.
        self.private.add(2)
        same(engine.read(self.private.name), self.private)
        for other in self.topics.private.values():
            if other is not self.private:
                refused(["needs an ACL", "Forbidden"], engine.read, other.name)

    def reader_cannot_write(self):
        refused(["Access Denied", "AccessDenied", "Forbidden", "needs an ACL"], self.insert, self.private)
        same(self.engine.read(self.private.name), self.private)

    def insert(self, topic):
        table = self.engine.table(topic.name)
        self.engine.sql(f"INSERT INTO {table} SELECT * FROM {table} WHERE id = 1")

    def query(self):
        orders = self.topics.orders.rows
        assert numbers(self.engine.run("count(*)")) == [(len(orders), sum(orders.values()))]

    def upserts(self, version):
        topic = self.topics.upserts[version]
        same(self.engine.read(topic.name), topic)
        summary = get(topic.path).json()["metadata"]["snapshots"][-1]["summary"]
        assert int(summary["total-delete-files"]) > 0, f"{topic.name} has no delete files, so this check shows nothing"

    def fresh(self):
        for _ in range(3):
            self.topics.orders.add(1)
            same(self.engine.read("orders"), self.topics.orders)

    def make(self, verb, name, condition):
        """Runs the page's block with the verb. A page has none if the engine cannot do that."""
        engine = self.engine
        if verb in "".join(engine.page.blocks):
            engine.run(verb)
        else:
            engine.sql(f"{verb} {engine.table(name, namespace=engine.namespace)} AS SELECT id, amount FROM {engine.table('orders')}{condition}")

    def create(self):
        self.make("CREATE TABLE", "order_copy", "")
        same(self.engine.read("order_copy", namespace=self.engine.namespace), self.topics.orders)
        same(rows_of(f"{self.engine.namespace}.order_copy"), self.topics.orders)

    def view(self):
        engine = self.engine
        view = engine.table("large_orders", namespace=engine.namespace)
        self.make("CREATE VIEW", "large_orders", " WHERE amount > 10")
        assert numbers(engine.sql(f"SELECT id, amount FROM {view}")) == sorted(row for row in self.topics.orders.rows.items() if row[1] > 10)
        get(f"namespaces/{engine.namespace}/views/large_orders").raise_for_status()

    def delete(self):
        self.editable.add(10)  # a file keeps other rows, so the engine must write
        id = max(self.editable.rows)
        self.engine.sql(f"DELETE FROM {self.engine.table(self.editable.name)} WHERE id = {id}")
        del self.editable.rows[id]
        self.editable.produce({id + 1: 1})
        same(self.engine.read(self.editable.name), self.editable)
        same(rows_of(f"topics.{self.editable.name}"), self.editable)

    def claims(self):
        engine, claims = self.engine, self.engine.page.claims()
        calls = {"see every acked record": self.fresh,
                 "read one row per key, format version 2": lambda: self.upserts(2),
                 "read one row per key, format version 3": lambda: self.upserts(3),
                 "create a table and fill it": self.create,
                 "delete rows of a topic's table": self.delete,
                 "create and read a view": self.view}
        assert claims.keys() == calls.keys(), f"the page and the test differ in {claims.keys() ^ calls.keys()}"
        for what, call in calls.items():
            if claims[what]:
                check(engine, f"cannot {what}", refused, [claims[what]], call)
            else:
                check(engine, f"can {what}", call)

    def all_blocks_ran(self):
        assert not self.engine.page.unused, f"the test does not run {self.engine.page.unused}"

    def before_expiry(self):
        engine = self.engine
        check(engine, "lists exactly its tables", self.listing)
        check(engine, "reads exactly its tables", self.access)
        if engine.page:
            check(engine, "runs the page's query", self.query)
            check(engine, "cannot write with the right to read", self.reader_cannot_write)
            check(engine, "the page's table is complete", self.claims)
            check(engine, "reads with a key of its own", lambda: same(engine.connect_with_key(), self.topics.orders))
            if "remote-signing" in engine.page.text:
                check(engine, "reads with signatures", lambda: same(engine.connect_with_signing(), self.topics.orders))
        check(engine, "opens a table, whose files are then merged", self.hold)
        if engine.page:
            check(engine, "all blocks of the page ran", self.all_blocks_ran)

    def hold(self):
        self.held = self.engine.hold(self.private.name)
        self.read_held()
        assert self.private.merge() > 1

    def read_held(self):
        if self.held:
            until("the rows of the open table", lambda: len(self.held()) >= len(self.private.rows))
            same(self.held(), self.private)

    def after_expiry(self):
        check(self.engine, "reads exactly its tables again", self.access)
        if self.held:
            check(self.engine, "reads the table that it kept open", self.read_held)
        if self.engine.page and not self.engine.page.claims()["delete rows of a topic's table"]:
            check(self.engine, "writes again", self.delete)


class Keys:
    """The newest keys of a user for a table. The catalog keeps them, so no keys that the user's engine got expire later."""

    def __init__(self, user, topic):
        import pyarrow.fs
        table = get(topic.path, user, **{"X-Iceberg-Access-Delegation": "vended-credentials"}).json()
        config, self.file = table["config"], table["metadata-location"].removeprefix("s3://")
        self.expires = int(config["s3.session-token-expires-at-ms"]) / 1000
        self.store = pyarrow.fs.S3FileSystem(access_key=config["s3.access-key-id"], secret_key=config["s3.secret-access-key"],
                                             session_token=config["s3.session-token"], endpoint_override=f"https://{S3}", region="us-east-1")
        self.read()

    def read(self):
        self.store.open_input_stream(self.file).read()


def main(names):
    cluster.start_cluster()
    topics = Topics(names)
    connected, keys = [], {}
    for engine in (ENGINES[name]() for name in names):
        if check(engine, "connects", engine.connect):
            connected.append(Checks(engine, topics))
            connected[-1].before_expiry()
            keys[engine] = [Keys(engine.name, topic) for topic in (topics.private[engine.name], topics.editable[engine.name])]
    if keys and not os.environ.get("QUICK"):
        seconds = max(max(k.expires for both in keys.values() for k in both) + 5 - time.time(), 0)
        print(f"waiting {seconds:.0f} s until the keys have expired")
        time.sleep(seconds)
        for engine, both in keys.items():
            check(engine, "the store refuses its first keys", lambda: [refused(["ACCESS_DENIED"], k.read) for k in both])
    for checks in connected:
        checks.after_expiry()
    assert not failures, "\n".join(["failed:", *failures])


if unknown := set(sys.argv[1].split(",")) - ENGINES.keys():
    sys.exit(f"unknown engines {unknown}; choose from {', '.join(ENGINES)}")
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
try:
    main(sys.argv[1].split(","))
except BaseException:
    print(f"the logs are in {cluster.WORK}")
    raise
finally:
    cluster.stop_all()
shutil.rmtree(cluster.WORK)
print("OK" + (", but no keys have expired (QUICK)" if os.environ.get("QUICK") else ""))

"""The console's query box against DuckDB: random queries on one table with every type, NULL, NaN, extreme numbers and a
schema that changes. DuckDB runs the statements that the console's page shows. Then DuckDB deletes and updates rows,
and `tidewater sql` answers with both of its engines."""
import datetime as dt
import decimal
import glob
import html
import json
import math
import os
import random
import re
import struct
import subprocess
import sysconfig
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
import uuid

import duckdb
from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

TOPIC, ROUNDS, ROWS = "queried", 6, 400
SEED, QUERIES = int(os.environ.get("SEED", 1)), int(os.environ.get("QUERIES", 300))
rand = random.Random(SEED)
D, UTC = decimal.Decimal, dt.timezone.utc
decimal.getcontext().prec = 60


def logical(type, name, **more):
    return {"type": type, "logicalType": name, **more}


# The values of each column, in their order. A round uses a few neighbours, so that statistics rule out files.
VALUES = {
    "i": [-2**31, -7, 0, 1, 2, 3, 1000, 2**31 - 1],
    "big": [-2**63 + 1, -2**53 - 1, -1, 0, 2**53, 2**53 + 1, 2**63 - 2, 2**63 - 1],
    "f": [-2.5, -0.0, 0.0, 0.25, 1.5, 1024.0],
    "real": [-1.5, 0.1, 0.5, 3.0],
    "odd": [-math.inf, -1.0, 0.1, 1e300, math.inf, math.nan],
    "price": [D("-99.99"), D("-0.01"), D("0.00"), D("0.10"), D("2.50"), D("1234567.89")],
    "large": [D("-123456789012345678901234.0123456789"), D("-1"), D("0.0000000001"), D("123456789012345678901234.5")],
    "s": ["", " a", "A-1", "a%b", "a_b", "ab", "it's", "null", "z" * 20 + "a", "z" * 20 + "b", "é", "日本"],
    "yes": [False, True],
    "id": [uuid.UUID(int=n) for n in (0, 7, 2**127 - 1, 2**127, 2**128 - 1)],
    "day": [dt.date(1969, 12, 31), dt.date(1970, 1, 1), dt.date(2026, 1, 31)],
    "clock": [dt.time(0), dt.time(6, 30), dt.time(23, 59, 59, 999000)],
    "moment": [dt.datetime(1960, 1, 1, tzinfo=UTC), dt.datetime(2013, 1, 1, 5, 0, 0, 1, UTC), dt.datetime(2026, 1, 31, tzinfo=UTC)],
    "raw": [b"", b"\x00\x01", b"abc", b"\xff"],
    "place.x": [-1, 0, 1, 2], "place.city": ["Bergen", "Oslo", "Tromsø"],
    "late": [1, 2, 3],
}
SUMMED = ["i", "big", "f", "price", "large", "place.x", "late", "kafka_offset"]


def schema(second):
    """The second version widens three columns, and adds one."""
    fields = {
        "i": "long" if second else "int", "big": "long", "f": "double" if second else "float", "real": "float", "odd": "double",
        "price": logical("bytes", "decimal", precision=20 if second else 9, scale=2), "large": logical("bytes", "decimal", precision=38, scale=10),
        "s": "string", "yes": "boolean", "id": logical("string", "uuid"), "day": logical("int", "date"), "clock": logical("int", "time-millis"),
        "moment": logical("long", "timestamp-micros"), "raw": "bytes",
        "place": {"type": "record", "name": "Place", "fields": [{"name": "x", "type": ["null", "int"]}, {"name": "city", "type": ["null", "string"]}]},
        **({"late": "long"} if second else {})}
    return json.dumps({"type": "record", "name": "Row", "fields": [{"name": k, "type": ["null", v]} for k, v in fields.items()]})


def console(sql, snapshot=""):
    """Returns the rows, or None if the console refuses, and the page."""
    url = f"{os.environ['CONSOLE']}/topics/{TOPIC}/table/query?" + urllib.parse.urlencode({"sql": sql, "snapshot": snapshot})
    try:
        page = urllib.request.urlopen(url).read().decode()
    except urllib.error.HTTPError as refusal:
        return None, refusal.read().decode()
    assert 'id="partial"' not in page, sql
    cells = [re.findall(r"<td[^>]*>(.*?)</td>", row) for row in re.findall(r"<tr>(<td.*)</tr>", page)]
    return [[None if c.startswith("<i") else html.unescape(c) for c in row] for row in cells], page


def part(page, name):
    return html.unescape(re.search(f'id="{name}">(.*?)</', page, re.S)[1])


def produce():
    registry = SchemaRegistryClient({"url": os.environ["REGISTRY"]})
    registry.set_compatibility(f"{TOPIC}-value", level="NONE")
    producer, snapshots = Producer({"bootstrap.servers": os.environ["BROKER"]}), []
    for n in range(ROUNDS):
        serialize = AvroSerializer(registry, Schema(schema(n >= ROUNDS // 2), "AVRO"))
        near = {c: v[n * len(v) // ROUNDS:][:3] + [None] * rand.randrange(2) for c, v in VALUES.items()}
        near[rand.choice(list(near))] = [None]
        for _ in range(ROWS):
            row = {c: rand.choice(v) for c, v in near.items()}
            row["place"] = rand.choice([None] + [{"x": row["place.x"], "city": row["place.city"]}] * 4)
            producer.produce(TOPIC, serialize(row, SerializationContext(TOPIC, MessageField.VALUE)), partition=rand.randrange(3))
        assert producer.flush(30) == 0
        deadline = time.monotonic() + 90
        while (answer := console(f"SELECT count(*) FROM {TOPIC}"))[0] != [[str((n + 1) * ROWS)]]:
            assert time.monotonic() < deadline, answer
            time.sleep(0.3)
        snapshots.append(re.search(r"snapshot=(\d+)", answer[1])[1])
    return snapshots


def literal(column):
    v = rand.choice([v for v in VALUES[column] if not isinstance(v, float) or abs(v) < 1e16])
    if isinstance(v, bool):
        return str(v)
    if isinstance(v, (int, float, D)):
        return f"{D(str(v)) + rand.choice([0, 0, 0, D('0.5'), D('-0.005')]):f}"
    if isinstance(v, bytes):
        return "'" + "".join(f"\\x{b:02X}" for b in v) + "'"
    return "'" + str(v).replace("'", "''") + "'"


def condition(columns, depth):
    c, no = rand.choice(columns), rand.choice(["", "NOT "])
    match rand.randrange(10 if depth else 7):
        case 0:
            return f"{c} IS {no}NULL"
        case 1:
            return f"{c} {no}IN ({literal(c)}, {literal(c)})"
        case 2:
            return f"{c} {no}BETWEEN {literal(c)} AND {literal(c)}"
        case 3:
            return f"{rand.choice(['s', 'place.city'])} {no}LIKE '{''.join(rand.choices(['%', '%', '_', 'a', 'b', 'z', 'O', 'ø'], k=rand.randrange(4)))}'"
        case 4 | 5 | 6:
            return f"{no}{c} {rand.choice(['=', '<>', '<', '<=', '>', '>='])} {literal(c)}"
    first, second = rand.choices(["AND", "OR"], k=2)
    return f"{no}({condition(columns, depth - 1)} {first} {condition(columns, depth - 1)} {second} {condition(columns, 0)})"


def query(columns):
    """The order of the rows is always determined."""
    where, some = rand.choice([""] + [" WHERE " + condition(columns, 2)] * 9), rand.sample(columns, 2)
    direction = lambda: rand.choice(["", " ASC", " DESC"])
    summed = [c for c in SUMMED if c in columns or c not in VALUES]
    aggregates = f"count(*), count({some[0]}), min({rand.choice(columns)}), max({rand.choice(columns)}), sum({rand.choice(summed)}), avg({rand.choice(summed)})"
    return rand.choice([
        f"SELECT {aggregates} FROM {TOPIC}{where}",
        f"SELECT {some[0]}, {some[1]} AS b, {aggregates} FROM topics.{TOPIC}{where} GROUP BY 1, b ORDER BY count(*){direction()}, 1{direction()}, b",
        f"SELECT {', '.join(rand.sample(columns, 4))} FROM {TOPIC}{where} ORDER BY {some[0]}{direction()}, kafka_offset{direction()}, kafka_partition LIMIT 9"])


def same(text, want, type):
    if text is None or want is None:
        return text is want
    if type in ("FLOAT", "DOUBLE"):
        got = struct.unpack("f", struct.pack("f", float(text)))[0] if type == "FLOAT" else float(text)
        return math.isnan(got) and math.isnan(want) or math.isclose(got, want, rel_tol=1e-12, abs_tol=1e-12)
    if isinstance(want, bytes):
        return re.sub(rb"\\x(..)", lambda m: bytes.fromhex(m[1].decode()), text.encode()) == want
    parse = {bool: json.loads, dt.date: dt.date.fromisoformat, dt.time: dt.time.fromisoformat, dt.datetime: dt.datetime.fromisoformat}
    return parse.get(want.__class__, want.__class__)(text) == want


db = duckdb.connect(config={"allow_unsigned_extensions": "true"})
for extension in ("avro", "httpfs", "iceberg"):
    db.execute(f"LOAD '{glob.glob(sysconfig.get_path('purelib') + f'/duckdb_extension_{extension}/extensions/*/*.duckdb_extension')[0]}'")


def compare(sql, snapshot=""):
    """Returns whether the console has skipped files."""
    got, page = console(sql, snapshot)
    assert got is not None, f"{sql}\n{part(page, 'refusal')}"
    answer = db.execute(part(page, "duckdb").split("\n", 1)[1])  # without ATTACH, which has been done
    types, want = [str(d[1]) for d in answer.description], answer.fetchall()
    equal = len(got) == len(want) and all(same(*cell) for g, w in zip(got, want) for cell in zip(g, w, types, strict=True))
    if not equal:
        differences.append(f"seed {SEED}, snapshot {snapshot}: {sql}\n  console: {got[:9]}\n  DuckDB:  {want[:9]}")
        print(differences[-1])
    read, total = re.search(r"(\d+) of (\d+) file", part(page, "summary")).groups()
    return read != total


snapshots, differences = produce(), []
db.execute(part(console(f"SELECT count(*) FROM {TOPIC}")[1], "duckdb"))
# DuckDB's own use of statistics is no part of the question, and overlooks NaN.
UNOPTIMIZED = "filter_pushdown,statistics_propagation,top_n,join_filter_pushdown"
db.execute(f"SET disabled_optimizers = '{UNOPTIMIZED}'")
skipped = 0
for n in range(QUERIES):
    past = n % 5 == 0  # the second snapshot has the first schema
    skipped += compare(query([c for c in VALUES if c != "late" or not past]), snapshots[1] if past else "")
assert skipped > QUERIES // 10, f"only {skipped} queries skipped a file"


def change(statement):
    db.execute(f"RESET disabled_optimizers; {statement}; SET disabled_optimizers = '{UNOPTIMIZED}'")


def command(*args, stdin="", ok=True):
    """Runs `tidewater sql` with the duckdb of this Python environment."""
    env = {**os.environ, "HOME": home.name, "PATH": sysconfig.get_path("scripts")}
    done = subprocess.run([os.environ.get("BINARY", "bin/tidewater"), "sql", "--catalog", os.environ["CATALOG"], *args],
                          input=stdin, env=env, capture_output=True, text=True)
    assert (done.returncode == 0) == ok, (args, done)
    return done


def compare_command(sql):
    done = command(sql, "-o", "json")
    assert "built-in engine" in done.stderr, done
    rows = [json.loads(line, parse_int=str, parse_float=str, object_pairs_hook=list) for line in done.stdout.splitlines()]
    got = [[json.dumps(v) if isinstance(v, bool) else v for _, v in row] for row in rows]
    answer = db.execute(sql)
    types, want = [str(d[1]) for d in answer.description], answer.fetchall()
    if len(got) != len(want) or not all(same(*cell) for g, w in zip(got, want) for cell in zip(g, w, types, strict=True)):
        differences.append(f"seed {SEED}: {sql}\n  command: {got[:9]}\n  DuckDB:  {want[:9]}")
        print(differences[-1])


home = tempfile.TemporaryDirectory()
change(f"DELETE FROM {TOPIC} WHERE kafka_offset % 7 = 1")
for _ in range(QUERIES // 15):
    compare(query(list(VALUES)))
compare(f"SELECT count(*) FROM {TOPIC}")
compare(f"SELECT count(*), sum(big) FROM {TOPIC}", snapshots[-1])

# This writes data files. DuckDB 1.5.5 fails to write rows without headers.
change(f"UPDATE {TOPIC} SET late = 3, kafka_headers = [{{'key': 'k', 'value': 'v'::blob}}] WHERE kafka_offset % 5 = 2")
rows, page = console(f"SELECT sum(late) FROM {TOPIC}")
assert rows is None and "an engine wrote" in part(page, "refusal"), rows
for _ in range(QUERIES // 15):
    compare_command(query(list(VALUES)))
assert not differences, f"{len(differences)} answers differ"

for extension in ("avro", "httpfs", "iceberg"):
    file = glob.glob(sysconfig.get_path("purelib") + f"/duckdb_extension_{extension}/extensions/*/*.duckdb_extension")[0]
    subprocess.run([sysconfig.get_path("scripts") + "/duckdb", "-c", f"INSTALL '{file}'"], env={"HOME": home.name}, check=True)
nested = f"SELECT place, kafka_headers FROM {TOPIC} ORDER BY kafka_partition, kafka_offset"
built_in, full = ([json.loads(line) for line in command(nested, "-o", "json", "--engine", e).stdout.splitlines()] for e in ("builtin", "duckdb"))
assert built_in == full and len(full) > ROWS, (built_in[:3], full[:3])
done = command(f"SELECT sum(1) + (SELECT 1) AS n, '1' AS s, 'nan'::double AS x FROM {TOPIC}", "-o", "json")
assert json.loads(done.stdout) == {"n": len(full) + 1, "s": "1", "x": "NaN"} and done.stderr == "answered by DuckDB\n", done
assert {command("SELECT 1 a, NULL b, 'c,d' c", "-o", "csv", "--engine", e).stdout for e in ("builtin", "duckdb")} == {'a,b,c\n1,,"c,d"\n'}
assert str(len(full)) in command(stdin=f"SELECT count(*) FROM {TOPIC};").stdout  # the shell
assert TOPIC in command("SELECT table_name FROM information_schema.tables").stdout  # in the subset, but no table of the catalog
assert "built-in engine cannot answer either" in command(f"SELECT nothing FROM {TOPIC}", ok=False).stderr
print(f"the console and DuckDB agree on {QUERIES} queries, {skipped} of which skipped files; so does the command after DELETE and UPDATE")

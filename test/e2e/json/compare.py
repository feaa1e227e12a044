"""Compares tables in mode auto with what DuckDB's read_json makes of the same records: first each value, then queries in DuckDB
and in `tidewater sql`. It runs SEEDS seeds from SEED on, and the public files. ONLY is a regular expression for their names.

These differences are allowed, and docs/json-tables.md has them:
- read_json sees all records first, and keeps a field as text if one value is no time. The table has the times in a column, and the
  other values in kafka_overflow.
- A field of several types is JSON for read_json. The table has a column for each type, and mixed arrays in kafka_overflow.
  If its first column is text, that has numbers and booleans, too, as a VARCHAR column of read_json does.
- In a wide input, nested fields may be in kafka_overflow.
- UUIDs and times of the day stay text, and so do objects and arrays in a map."""
import collections
import datetime as dt
import decimal
import glob
import json
import math
import os
import re
import subprocess
import sys
import sysconfig
import uuid

import duckdb

import inputs

BROKER, CATALOG, WORK = os.environ["BROKER"], os.environ["CATALOG"], os.environ["WORK"]
SECOND_COLUMN = re.compile(r"__(boolean|long|double|decimal|string|date|timestamp|timestamptz|struct|list|map)(_\d+)?$")
NUMBERS, TIMES = ("bigint", "ubigint", "hugeint", "double"), ("date", "timestamp", "timestamp with time zone")

db = duckdb.connect(config={"allow_unsigned_extensions": "true"})
for extension in ("avro", "httpfs", "iceberg"):
    db.execute(f"LOAD '{glob.glob(sysconfig.get_path('purelib') + f'/duckdb_extension_{extension}/extensions/*/*.duckdb_extension')[0]}'")
db.execute(f"SET TimeZone = 'UTC'; ATTACH '' AS lake (TYPE iceberg, ENDPOINT '{CATALOG}', AUTHORIZATION_TYPE 'none')")


def tidewater(*args, stdin=""):
    return subprocess.run(["bin/tidewater", *args], input=stdin, capture_output=True, text=True, check=True).stdout


def built_in(sql):
    return list(json.loads(tidewater("sql", "--catalog", CATALOG, "--engine", "builtin", "-o", "json", sql)).values())


def leaves(value, type=None, path=()):
    """Yields the path of each scalar, its value, and whether it is from JSON text. type is a result of plain_type."""
    if type == "json" and value is not None:
        yield from leaves(json.loads(value), None, path)
    elif isinstance(value, (dict, list)):
        for key, part in value.items() if isinstance(value, dict) else enumerate(value):
            inner = type[key] if isinstance(type, dict) else type and type[0]
            if isinstance(value, dict) and type == ["varchar"] and part and part[0] in "[{":
                inner = "json"
            if part is not None:
                yield from leaves(part, inner, path + (SECOND_COLUMN.sub("", key) if isinstance(key, str) else key,))
    elif value is not None:
        yield path, (value, type is None)


def plain_type(type):
    """Returns a dict for a struct, a list with the type of the values for a list or a map, and otherwise a name."""
    if type.id == "struct":
        return {name: plain_type(t) for name, t in type.children}
    if type.id in ("list", "map"):
        return [plain_type(type.children[-1][1])]
    return "json" if str(type) == "JSON" else type.id


def read(sql):
    answer = db.sql(sql)
    names = answer.columns
    return dict(zip(names, map(plain_type, answer.types))), [dict(zip(names, row)) for row in answer.fetchall()]


def instant(value):
    """Returns a date, a time or the text of one in UTC, and None for anything else."""
    try:
        at = dt.datetime.fromisoformat(str(value))
    except ValueError:
        return None
    return at if at.tzinfo else at.replace(tzinfo=dt.timezone.utc)


def same(got, want, tolerance=0.0):
    if isinstance(got, dt.date) or isinstance(want, dt.date):
        return instant(got) == instant(want)
    if isinstance(want, float) and isinstance(got, (int, float, decimal.Decimal)):
        return math.isclose(got, want, rel_tol=tolerance)
    return got == (str(want) if isinstance(want, (uuid.UUID, dt.time)) else want)


def type_at(type, path):
    for key in path:
        type = type.get(key) if isinstance(type, dict) else type[0] if isinstance(type, list) else None
    return type


def compare_values(name, ours, theirs, counts):
    """Yields a kind of difference and an example for each value that differs."""
    (our_type, our_rows), (their_type, their_rows) = ours, theirs
    if len(our_rows) != len(their_rows):
        yield "rows are missing", f"{len(our_rows)} of {len(their_rows)}"
        return
    for row, source in zip(our_rows, their_rows):
        overflow = dict(leaves(row["kafka_overflow"], "json"))
        columns = dict(leaves({k: v for k, v in row.items() if not k.startswith("kafka_")}, our_type))
        wanted = dict(leaves(source, their_type))
        counts.update(values=len(wanted), overflow=len(overflow.keys() - columns.keys()))
        for path in (columns.keys() | overflow.keys()) - wanted.keys():
            yield "a value is only in the table", path
        for path, (want, mixed) in wanted.items():
            got, as_text = columns.get(path) or overflow.get(path) or (None, False)
            no_time = type_at(our_type, path) in TIMES and not (isinstance(want, (str, dt.date)) and instant(want))
            if isinstance(want, (int, float)) and path in overflow and type_at(our_type, path) == "varchar" and got == json.dumps(want):
                got = overflow[path][0]  # the column has the right text, and the exact value must be here
            if not same(got, want):
                yield "a value differs", f"{path}: {got!r}, not {want!r}"
            elif isinstance(want, dt.date) and isinstance(got, str) and not as_text:
                yield "a time is text", path
            elif path in columns or mixed or no_time:
                continue
            elif path[0] not in our_type:
                yield "a field at the top has no column", path
            elif "wide" not in name or type_at(our_type, path):
                yield "a value is not in its column", f"{path}: {want!r}"


def compare_texts(file, ours, theirs):
    """Compares each text column at the top whose field has several types with a VARCHAR column of read_json."""
    (our_type, our_rows), (their_type, their_rows) = ours, theirs
    for field in (f for f, type in their_type.items() if type == "json" and our_type.get(f) == "varchar"):
        texts = db.sql(f"FROM read_json('{file}', format = 'newline_delimited', records = true, columns = {{'{field}': 'VARCHAR'}})").fetchall()
        for row, source, (want,) in zip(our_rows, their_rows, texts):
            if row[field] != want and not (source[field] or "").startswith(("[", "{")):
                yield "a text differs", f"{field}: {row[field]!r}, not {want!r}"


def scalar_paths(type, path=()):
    for name, inner in type.items():
        if isinstance(inner, dict):
            yield from scalar_paths(inner, path + (name,))
        elif isinstance(inner, str):
            yield path + (name,), inner


def queries(our_type, their_type):
    """Yields pairs of queries for the table and for read_json, with @ for the table. It takes a few fields of each kind."""
    taken = collections.Counter()
    for path, type in scalar_paths(their_type):
        column, parent = ".".join(f'"{name}"' for name in path), our_type
        for name in path:
            parent = parent.get(name) if isinstance(parent, dict) else parent and "map"
        kind = (type, parent is None)
        taken[kind] += 1
        if taken[kind] > 4 or parent == "map":
            continue
        if parent is None and type == "varchar":
            yield [f"SELECT count({c}), max({c}) FROM @" for c in (f"json_extract_string(kafka_overflow, '$.{column}')", column)]
        elif parent and type in NUMBERS:
            yield [f"SELECT count({column}), min({column}), max({column}), sum({column}) FROM @"] * 2
        elif parent and type in TIMES:
            low, high = db.sql(f"SELECT quantile_disc({column}, [0.4, 0.6]) FROM source").fetchone()[0]
            yield [f"SELECT count(*) FROM @ WHERE {column} BETWEEN '{low}' AND '{high}'"] * 2


def compare_queries(name, our_type, their_type, counts):
    engines = {"DuckDB": lambda sql: db.sql(sql.replace("@", f"lake.topics.{name}")).fetchone(),
               "tidewater sql": lambda sql: built_in(sql.replace("@", name))}
    for ours, theirs in queries(our_type, their_type):
        counts.update(queries=1)
        want = db.sql(theirs.replace("@", "source")).fetchone()
        for engine, run in engines.items():
            try:
                got = run(ours)
            except (duckdb.Error, subprocess.CalledProcessError) as error:
                yield f"{engine} refuses a query", f"{ours}: {getattr(error, 'stderr', error)}"
                continue
            if not all(same(g, w, 1e-9) for g, w in zip(got, want, strict=True)):
                yield f"{engine} has another answer", f"{ours}: {got}, not {want}"


def compare(name, parts):
    """Prints the result for one input, and returns whether the table equals it."""
    tidewater("topic", "create", name, "-p", "1", "--table", "-b", BROKER)
    with open(f"{WORK}/source.json", "w") as file:
        for part in parts:
            file.write(text := "\n".join(part) + "\n")
            tidewater("produce", name, "-b", BROKER, stdin=text)
            built_in(f"SELECT count(*) FROM {name}")  # a query makes the table commit
    db.execute(f"""CREATE OR REPLACE TABLE source AS FROM read_json('{file.name}', format = 'newline_delimited', records = true,
                   sample_size = -1, field_appearance_threshold = 0)""")
    ours, theirs = read(f"FROM lake.topics.{name} ORDER BY kafka_offset"), read("FROM source")
    counts, differences = collections.Counter(), collections.defaultdict(list)
    for kind, example in [*compare_values(name, ours, theirs, counts), *compare_texts(file.name, ours, theirs),
                          *compare_queries(name, ours[0], theirs[0], counts)]:
        differences[kind].append(example)
    try:
        tidewater("verify", name, "-b", BROKER, "--catalog", CATALOG)
    except subprocess.CalledProcessError as error:
        differences["verify fails"].append(error.stdout + error.stderr)
    print(f"{name}: {counts['values']} values, {counts['overflow']} only in kafka_overflow, {counts['queries']} queries", flush=True)
    for kind, examples in differences.items():
        print(f"  {kind} ({len(examples)}): {str(examples[0]).strip()[:300]}", flush=True)
    return not differences


first = int(os.environ.get("SEED", 1))
seeded = [(f"seed{seed}", inputs.generated(seed)) for seed in range(first, first + int(os.environ.get("SEEDS", 20)))]
results = [compare(name, parts) for name, parts in [*seeded, *inputs.fixed(WORK)] if re.search(os.environ.get("ONLY", ""), name)]
print(f"{sum(results)} of {len(results)} tables equal read_json")
sys.exit(0 if results and all(results) else 1)

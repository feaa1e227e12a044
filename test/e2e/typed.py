"""Values that name their schema, by Confluent's serializers, as PyIceberg and DuckDB see them in the topic's table: each
type that a table has, before and after columns get wider and more."""
import datetime as dt
import decimal
import glob
import json
import os
import sysconfig
import time
import uuid

import duckdb
from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from pyiceberg.catalog import load_catalog

TOPIC = "typed"
registry = SchemaRegistryClient({"url": os.environ["REGISTRY"]})
registry.set_compatibility(f"{TOPIC}-value", level="NONE")


def logical(type, name, **more):
    return {"type": type, "logicalType": name, **more}


def schema(number, real, digits, *more):
    fields = {
        "i": number, "f": real, "small": logical("bytes", "decimal", precision=digits, scale=2),
        "large": logical("bytes", "decimal", precision=38, scale=10), "id": logical("string", "uuid"),
        "day": logical("int", "date"), "clock": logical("int", "time-millis"), "at": logical("long", "timestamp-micros"),
        "here": logical("long", "local-timestamp-millis"), "color": {"type": "enum", "name": "Color", "symbols": ["red", "green"]},
        "four": {"type": "fixed", "name": "Four", "size": 4}, "raw": ["null", "bytes"],
        "places": {"type": "array", "items": {"type": "record", "name": "Place", "fields": [{"name": "x", "type": number}, *more]}},
        "tags": {"type": "map", "values": ["null", "string"]}, "any": ["null", "boolean", "string"]}
    return json.dumps({"type": "record", "name": "Typed", "fields": [{"name": k, "type": v} for k, v in fields.items()]})


def value(i, price, place):
    return {
        "i": i, "f": 0.25, "small": decimal.Decimal(price), "large": decimal.Decimal("-1234567890123456789012345678.0123456789"),
        "id": uuid.UUID(int=i), "day": dt.date(1969, 12, 31), "clock": dt.time(23, 59, 59, 999000),
        "at": dt.datetime(2013, 1, 1, 5, 0, 0, 1, dt.timezone.utc), "here": dt.datetime(1960, 1, 1, 5), "color": "green",
        "four": b"\x00\x01\x02\xff", "raw": None, "places": [place, place], "tags": {"a": None, "b": "x"}, "any": "text"}


first, second = value(7, "-1234567.89", {"x": 1}), value(1 << 40, "123456789012345678.90", {"x": 2, "y": 0.5})
context = SerializationContext(TOPIC, MessageField.VALUE)
producer = Producer({"bootstrap.servers": os.environ["BROKER"]})
producer.produce(TOPIC, AvroSerializer(registry, Schema(schema("int", "float", 9), "AVRO"))(first, context))
producer.produce(TOPIC, AvroSerializer(registry, Schema(schema("long", "double", 20, {"name": "y", "type": "double"}), "AVRO"))(second, context))
shape = {"$schema": "http://json-schema.org/draft-07/schema#", "title": "Typed", "type": "object", "properties": {"i": {"type": "integer"}, "note": {"type": "string"}}}
producer.produce(TOPIC, JSONSerializer(json.dumps(shape), registry)({"i": 5, "note": "JSON"}, context))
assert producer.flush(30) == 0

# What the table has: fields that came later are null before, and unions are structs.
first["places"] = [{"x": 1, "y": None}] * 2
for row in first, second:
    row.update(any={"boolean": None, "string": "text"}, note=None)
third = dict.fromkeys(first) | {"i": 5, "note": "JSON"}


def check(engine, rows):
    for row in rows:
        if row["id"] is not None:
            row["id"] = uuid.UUID(bytes=row["id"]) if isinstance(row["id"], bytes) else uuid.UUID(str(row["id"]))
        if row["tags"] is not None:
            row["tags"] = dict(row["tags"])
        row["places"] = row["places"] or None  # PyIceberg 0.12 has empty lists for those that are null
    rows.sort(key=lambda row: row["i"])
    for got, want in zip(rows, (third, first, second), strict=True):
        different = {k: (got.get(k), v) for k, v in want.items() if got.get(k) != v}
        assert not different, f"{engine} has, and should have: {different}"
    print(f"{engine}: every value of every type")


url = os.environ["CATALOG"]
catalog = load_catalog("tidewater", type="rest", uri=url)
deadline = time.monotonic() + 60
while not catalog.table_exists(f"topics.{TOPIC}") or catalog.load_table(f"topics.{TOPIC}").scan(selected_fields=("kafka_offset",)).count() < 3:
    assert time.monotonic() < deadline, "the rows are not there after 60 s"
    time.sleep(0.5)
check("PyIceberg", catalog.load_table(f"topics.{TOPIC}").scan().to_arrow().to_pylist())

db = duckdb.connect(config={"allow_unsigned_extensions": "true"})
for extension in ("avro", "httpfs", "iceberg"):
    path = glob.glob(f"{sysconfig.get_path('purelib')}/duckdb_extension_{extension}/extensions/*/{extension}.duckdb_extension")[0]
    db.execute(f"LOAD '{path}'")
db.execute("SET TimeZone = 'UTC'")
db.execute(f"ATTACH '' AS tidewater (TYPE iceberg, ENDPOINT '{url}', AUTHORIZATION_TYPE 'none')")
check("DuckDB", db.execute(f"SELECT * FROM tidewater.topics.{TOPIC}").to_arrow_table().to_pylist())

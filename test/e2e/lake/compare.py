"""Compares what an engine returns with what was produced, value by value."""
import datetime as dt
import json
import uuid
from dataclasses import dataclass

from pyiceberg import types

from records import JSONText, float32


@dataclass
class Difference:
    path: str
    type: object  # of Iceberg
    want: object
    got: object

    def __str__(self):
        return f"{self.path} is {self.got!r:.120}, want {self.want!r:.120}"


def scalar(type, value):
    """Returns the value in the Python type that records.py uses. Clients differ in these; no conversion here loses anything."""
    if isinstance(value, bytearray):
        value = bytes(value)
    match type:
        case types.StringType() if isinstance(value, bytes):  # ClickHouse has one type for text and bytes
            return value.decode()
        case types.UUIDType() if isinstance(value, bytes):
            return uuid.UUID(bytes=value)
        case types.UUIDType() if isinstance(value, str):
            return uuid.UUID(value)
        case types.FloatType() if isinstance(value, float):  # Trino sends the shortest text that identifies the 32 bits
            return float32(value)
        case types.TimestamptzType() if isinstance(value, dt.datetime) and not value.tzinfo:  # PySpark: local time, and TZ is UTC
            return value.replace(tzinfo=dt.timezone.utc)
    return value


def equal(want, got):
    if isinstance(want, JSONText):
        return isinstance(got, str) and json.loads(got) == want.value
    if isinstance(want, float):
        return repr(want) == repr(got)  # NaN is NaN, and -0.0 is not 0.0
    return type(want) is type(got) and want == got


def fields_of(value):
    """Returns the fields of a struct by their names in lower case, which is how Trino has them."""
    pairs = value.items() if isinstance(value, dict) else zip(value._names, value)
    return {name.lower(): v for name, v in pairs}


def entries_of(value):
    pairs = value.items() if isinstance(value, dict) else [(e["key"], e["value"]) if isinstance(e, dict) else e for e in value]
    return sorted(((scalar(types.StringType(), k), v) for k, v in pairs), key=lambda entry: entry[0])


def differences(path, type, want, got):
    """Yields where got differs from want. A field that want leaves out must be null."""
    if want is None or got is None:
        if want is not got:
            yield Difference(path, type, want, got)
    elif isinstance(type, types.StructType):
        want, got = fields_of(want), fields_of(got)
        for field in type.fields:
            name = field.name.lower()
            yield from differences(f"{path}.{name}".lstrip("."), field.field_type, want.pop(name, None), got.pop(name, "no such field"))
        # Under time travel some engines add the fields of later schemas, as nulls.
        for name in want.keys() | got.keys():
            if want.get(name) is not None or got.get(name) is not None:
                yield Difference(f"{path}.{name}".lstrip("."), None, want.get(name), got.get(name))
    elif isinstance(type, types.ListType):
        if len(want) != len(got):
            yield Difference(path, type, want, got)
            return
        for w, g in zip(want, got):
            yield from differences(path + "[]", type.element_type, w, g)
    elif isinstance(type, types.MapType):
        want, got = entries_of(want), entries_of(got)
        if [k for k, _ in want] != [k for k, _ in got]:
            yield Difference(path, type, want, got)
            return
        for (_, w), (_, g) in zip(want, got):
            yield from differences(path + "{}", type.value_type, w, g)
    elif not equal(want, scalar(type, got)):
        yield Difference(path, type, want, got)


def wrong_rows(keys, state, acked, exact):
    """Returns what is wrong with the set of rows: keys are their (partition, offset).

    Unless exact, the engine may have seen later commits than state. Then each partition must have no gap up to its last row.
    """
    want = state.keys
    if not exact:
        last = dict(sorted(keys))
        want = want | {(p, o) for p, o in acked if o <= last.get(p, -1)} - state.deleted
    ordered = sorted(keys)
    found = {"doubled": {a for a, b in zip(ordered, ordered[1:]) if a == b}, "lost": want - set(keys), "unexpected": set(keys) - want}
    return [f"{len(rows)} rows are {what}, first {min(rows)}" for what, rows in found.items() if rows]

"""What engines cannot read, whichever program wrote the table. docs/engines.md has the same list.

A limit is the only way to excuse a difference. Each run proves each limit on tables that DuckDB wrote (control.py), and fails
if the engine reads those correctly.
"""
import datetime as dt
from dataclasses import dataclass
from typing import Callable

from pyiceberg.types import ListType, MapType, StructType, TimestampType, TimeType


@dataclass(frozen=True)
class Limit:
    engine: str
    what: str
    # Either the read fails with this text. It is then repeated without these columns; if none are named, the table is not read.
    error: str = None
    columns: tuple = ()
    # Or the engine returns other values. This function says whether a compare.Difference is exactly the known one.
    value: Callable = None
    only_with_deletes: bool = False


def empty_for_null(d):
    return isinstance(d.type, (ListType, MapType)) and d.want is None and d.got == []


def empty_for_null_of_structs(d):
    return empty_for_null(d) and isinstance(d.type.element_type if isinstance(d.type, ListType) else d.type.value_type, StructType)


def blank(value):
    return all(map(blank, value.values())) if isinstance(value, dict) else value in (None, [])


def nulls_for_null_struct(d):
    return isinstance(d.type, StructType) and d.want is None and blank(d.got)


def micros_for_time(d):
    return (isinstance(d.type, TimeType) and isinstance(d.got, int)
            and d.want == (dt.datetime.min + dt.timedelta(microseconds=d.got)).time())


def utc_for_local(d):
    return isinstance(d.type, TimestampType) and d.want is not None and d.got == d.want.replace(tzinfo=dt.timezone.utc)


LIMITS = [
    Limit("PyIceberg", "a null list or map of structs is empty: PyIceberg rebuilds it without its nulls", value=empty_for_null_of_structs),
    Limit("Spark", "cannot open a table with a column of type time", error="Spark does not support time fields"),
    Limit("Polars", "after a DELETE of DuckDB, a null list or map of structs is empty: Polars has PyIceberg read such a table",
          value=empty_for_null_of_structs, only_with_deletes=True),
    Limit("chDB", "a null list or map is empty: ClickHouse's Array and Map cannot be null", value=empty_for_null),
    Limit("chDB", "a null struct is a struct of nulls: ClickHouse reads it as a Tuple that cannot be null", value=nulls_for_null_struct),
    Limit("chDB", "a time is a number, the microseconds since midnight", value=micros_for_time),
    Limit("chDB", "a timestamp without a zone gets the zone of the session", value=utc_for_local),
    Limit("DataFusion", "cannot read a column with a struct that got another field, while older files exist",
          error="Incorrect number of arrays for StructArray fields", columns=("place", "stops", "by_name")),
    Limit("DataFusion", "no time travel: neither its SQL nor its Iceberg provider for Python takes a snapshot", error="found: SYSTEM_TIME"),
]

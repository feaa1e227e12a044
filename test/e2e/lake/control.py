"""Tables of which Tidewater wrote no file: PyIceberg creates them, and DuckDB inserts and deletes their rows.

An engine that misreads these tables as it misreads those of topics has a limit of its own.
"""
import datetime as dt

import pyarrow as pa
from pyiceberg.types import StringType

from cluster import State, catalog, load

POINT = pa.struct([("x", pa.int64())])
COLUMNS = {  # the type, and a value; every other row has nulls
    "control": {"points": (pa.list_(POINT), [{"x": 1}]), "named": (pa.map_(pa.string(), POINT), {"a": {"x": 1}}),
                "numbers": (pa.list_(pa.int64()), [1]), "place": (POINT, {"x": 1}), "here": (pa.timestamp("us"), dt.datetime(2013, 1, 1, 5))},
    "control_times": {"clock": (pa.time64("us"), dt.time(12, 30))},
}


class Control:
    """Has the methods of a cluster.Topic that a comparison calls."""

    def __init__(self, name, duckdb):
        self.name, columns = name, COLUMNS[name]
        schema = pa.schema({"kafka_partition": pa.int32(), "kafka_offset": pa.int64()} | {c: type for c, (type, _) in columns.items()})
        catalog.create_table(f"topics.{name}", schema)
        self.rows = {(0, n): {"kafka_partition": 0, "kafka_offset": n} | {c: v for c, (_, v) in columns.items() if n % 2} for n in range(4)}
        duckdb.db.register("control_rows", pa.Table.from_pylist(list(self.rows.values()), schema))
        duckdb.sql(f"INSERT INTO tidewater.topics.{name} SELECT * FROM control_rows")
        duckdb.sql(f"DELETE FROM tidewater.topics.{name} WHERE kafka_offset = 0")
        if "place" in columns:
            load(name).update_schema().add_column(("place", "y"), StringType()).commit()
            duckdb.sql(f"INSERT INTO tidewater.topics.{name} (kafka_partition, kafka_offset) VALUES (0, 4)")
            self.rows[0, 4] = {"kafka_partition": 0, "kafka_offset": 4}

    def acked(self):
        return self.rows

    def state(self):
        return State(load(self.name), set(self.rows) - {(0, 0)}, {(0, 0)})

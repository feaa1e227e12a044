"""Check that PyIceberg and DuckDB find the values 0 to N-1 in a table, each once: rows.py CATALOG TABLE N."""
import glob
import sys
import sysconfig

import duckdb
from pyiceberg.catalog import load_catalog

url, name, n = sys.argv[1:4]


def check(engine, table):
    got = sorted(int(v) for v in table["kafka_value"].to_pylist())
    assert got == list(range(int(n))), f"{engine} reads {len(got)} rows, which are not 0 to {n}"


check("PyIceberg", load_catalog("tidewater", type="rest", uri=url).load_table(name).scan().to_arrow())
db = duckdb.connect(config={"allow_unsigned_extensions": "true"})
for extension in ("avro", "httpfs", "iceberg"):
    path = glob.glob(f"{sysconfig.get_path('purelib')}/duckdb_extension_{extension}/extensions/*/{extension}.duckdb_extension")[0]
    db.execute(f"LOAD '{path}'")
db.execute(f"ATTACH '' AS tidewater (TYPE iceberg, ENDPOINT '{url}', AUTHORIZATION_TYPE 'none')")
check("DuckDB", db.execute(f"SELECT kafka_value FROM tidewater.{name}").to_arrow_table())

"""Check that PyIceberg and DuckDB find the values 0 to N-1 in a table, each once: rows.py CATALOG TABLE N [OLD...].

Each OLD is the number of rows that one of the table's snapshots must have.
"""
import glob
import sys
import sysconfig

import duckdb
from pyiceberg.catalog import load_catalog

url, name, n = sys.argv[1:4]


def check(engine, table, n=n):
    got = sorted(int(v) for v in table["kafka_value"].to_pylist())
    assert got == list(range(int(n))), f"{engine} reads {len(got)} rows, which are not 0 to {n}"


# The catalog passes no credentials for Google Cloud Storage. The emulator accepts any token.
own = {"gcs.oauth2.token": "any", "gcs.oauth2.token-expires-at": "4102444800000"}
table = load_catalog("tidewater", type="rest", uri=url, **own).load_table(name)
check("PyIceberg", table.scan().to_arrow())
db = duckdb.connect(config={"allow_unsigned_extensions": "true"})
for extension in ["avro", "httpfs", "iceberg"] + ["azure"] * table.location().startswith("abfs"):
    path = glob.glob(f"{sysconfig.get_path('purelib')}/duckdb_extension_{extension}/extensions/*/{extension}.duckdb_extension")[0]
    db.execute(f"LOAD '{path}'")
# In the clouds, DuckDB gets a secret of its own: it does not take an emulator's address from the catalog.
properties, options = table.io.properties, ", ACCESS_DELEGATION_MODE 'none'"
if host := properties.get("gcs.service.host"):
    db.execute(f"CREATE SECRET (TYPE gcs, KEY_ID 'any', SECRET 'any', ENDPOINT '{host.removeprefix('http://')}', USE_SSL false, URL_STYLE 'path')")
elif connection := properties.get("adls.connection-string"):
    dfs = connection.split(";")[0].replace("BlobEndpoint", "DfsEndpoint")
    db.execute(f"CREATE SECRET (TYPE azure, CONNECTION_STRING '{dfs};AccountName={properties['adls.account-name']};{connection}')")
else:
    options = ""
db.execute(f"ATTACH '' AS tidewater (TYPE iceberg, ENDPOINT '{url}', AUTHORIZATION_TYPE 'none'{options})")
check("DuckDB", db.execute(f"SELECT kafka_value FROM tidewater.{name}").to_arrow_table())
snapshots = {s.summary["total-records"]: s.snapshot_id for s in table.snapshots()}
for rows in sys.argv[4:]:
    old = snapshots[rows]
    check(f"PyIceberg, in snapshot {old},", table.scan(snapshot_id=old).to_arrow(), rows)
    query = f"SELECT kafka_value FROM tidewater.{name} AT (VERSION => {old})"
    check(f"DuckDB, in snapshot {old},", db.execute(query).to_arrow_table(), rows)

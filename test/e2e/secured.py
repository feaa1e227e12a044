"""Use the catalog of a secured cluster with PyIceberg and DuckDB, as docs/engines.md shows.

alice may read the topic hers, and has the namespace ours. CATALOG, S3 and CA say where the cluster is.
"""
import glob
import os
import sysconfig
import time

import duckdb
import pyarrow as pa
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import ForbiddenError, NoSuchNamespaceError, OAuthError, UnauthorizedError

url, s3, ca = os.environ["CATALOG"], os.environ["S3"], os.environ["CA"]
for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
    os.environ.pop(name, None)  # they take precedence over the catalog's own setting


def catalog(**login):
    return load_catalog("tidewater", type="rest", uri=url, ssl={"cabundle": ca}, **login,
                        **{"s3.access-key-id": "tidewater", "s3.secret-access-key": "tidewater"})


def refused(error, text, call):
    try:
        call()
    except error as e:
        assert text in str(e), e
        return
    raise AssertionError(f"nothing was refused; want {text}")


def topic_tables(c):
    try:
        return c.list_tables("topics")
    except NoSuchNamespaceError:  # the broker creates it with the first table
        return []


refused(UnauthorizedError, "log in", lambda: catalog())
refused(OAuthError, "invalid_client", lambda: catalog(credential="alice:guess"))
alice = catalog(credential="alice:pencil")
deadline = time.monotonic() + 60
while not topic_tables(alice):
    assert time.monotonic() < deadline, "the topic has no table"
    time.sleep(0.2)
assert alice.list_tables("topics") == [("topics", "hers")], alice.list_tables("topics")
rows = alice.load_table("topics.hers").scan().to_arrow().num_rows
assert rows == 3, f"{rows} rows"
refused(ForbiddenError, "User:alice needs an ACL for the operation Read", lambda: alice.load_table("topics.theirs"))
refused(ForbiddenError, "operation Write", lambda: alice.load_table("topics.hers").append(alice.load_table("topics.hers").scan().to_arrow()))
refused(ForbiddenError, "operation Delete", lambda: alice.drop_table("topics.hers"))
alice.create_namespace("ours")
own = alice.create_table("ours.t", schema=pa.schema([("a", pa.int32())]))
own.append(pa.table({"a": pa.array([1, 2], pa.int32())}))
assert own.scan().to_arrow().num_rows == 2
print("PyIceberg reads and writes what alice may, and nothing else")

db = duckdb.connect(config={"allow_unsigned_extensions": "true"})
for extension in ("avro", "httpfs", "iceberg"):
    path = glob.glob(f"{sysconfig.get_path('purelib')}/duckdb_extension_{extension}/extensions/*/{extension}.duckdb_extension")[0]
    db.execute(f"LOAD '{path}'")
db.execute(f"SET ca_cert_file = '{ca}'")
db.execute(f"CREATE SECRET (TYPE s3, KEY_ID 'tidewater', SECRET 'tidewater', ENDPOINT '{s3}', URL_STYLE 'path', USE_SSL false, REGION 'us-east-1')")
db.execute(f"ATTACH '' AS c (TYPE iceberg, ENDPOINT '{url}', CLIENT_ID 'alice', CLIENT_SECRET 'pencil', ACCESS_DELEGATION_MODE 'none')")
assert db.execute("SELECT count(*) FROM c.topics.hers").fetchone() == (3,)
db.execute("INSERT INTO c.ours.t VALUES (3)")
assert db.execute("SELECT sum(a) FROM c.ours.t").fetchone() == (6,)
refused(duckdb.Error, "Forbidden", lambda: db.execute("SELECT count(*) FROM c.topics.theirs"))
print("DuckDB reads and writes what alice may, and nothing else")

"""Tables in catalogs that are not the cluster's own. test/e2e/catalogs starts it in a network namespace, so ports are fixed.

  unity, nessie   external.py: three topics have their tables there, through faults, a restore and a promote
  glue            published.py: an engine reads a table through the pointer in Glue while the topic is written

ONLY=unity,glue selects parts. TIME is how long the faults last, such as 30m; SEED chooses them. AGE is how old the oldest pointer
gets, such as 50m.
"""
import os
import shutil
import sys

import external
import published
import servers


def seconds(name, default):
    text = os.environ.get(name) or default
    return float(text[:-1]) * {"s": 1, "m": 60}[text[-1]]


parts = (os.environ.get("ONLY") or "unity,nessie,glue").split(",")
if unknown := set(parts) - {"unity", "nessie", "glue"}:
    sys.exit(f"unknown names {unknown}; choose from unity, nessie and glue")
try:
    servers.start_minio()
    servers.install_duckdb_extensions()
    catalogs = [start() for name, start in (("unity", servers.start_unity), ("nessie", servers.start_nessie)) if name in parts]
    if catalogs:
        external.run(catalogs, seconds("TIME", "2m"), int(os.environ.get("SEED") or 1))
    if "glue" in parts:
        published.run(seconds("AGE", "150s"))
except BaseException:
    print(f"failed; the logs are in {servers.WORK}")
    raise
finally:
    servers.stop_all()
shutil.rmtree(servers.WORK)
print("OK")

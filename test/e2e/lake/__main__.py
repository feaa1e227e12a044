"""Runs parts of `make engines` against the broker that the environment names: python test/e2e/lake ENGINE,ENGINE PART..."""
import os
import sys
import time

os.environ["TZ"] = "UTC"
time.tzset()

import deletes
import maintenance
import scans
import upserts
import values
from readers import ENGINES, DuckDB

chosen, parts = sys.argv[1].split(","), sys.argv[2:]
engines = {name: reader() for name, reader in ENGINES.items() if name.lower() in chosen}
faults = []

if "values" in parts:
    print("\n-- every value of every type, while the topics are written")
    # DuckDB deletes rows in every run, so that the other engines have deletes to read.
    deleters = {"DuckDB": engines.get("DuckDB") or DuckDB()} | {name: engines[name] for name in ("Spark", "Trino") if name in engines}
    faults = values.run(engines, deleters)
if "deletes" in parts or "races" in parts:
    print("\n-- the broker merges files of which DuckDB deletes rows")
    deletes.run(engines, "races" in parts)
if "upserts" in parts:
    print("\n-- tables with one row per key")
    upserts.run(engines)
if "maintenance" in parts and engines.keys() & {"Spark", "Trino"}:
    print("\n-- maintenance by engines, while the topic is written and the broker merges files")
    maintenance.run(engines)
if "scans" in parts:
    print("\n-- scan times")
    scans.run(engines)
sys.exit(f"\n{len(faults)} differences" if faults else 0)

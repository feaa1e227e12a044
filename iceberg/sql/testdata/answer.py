"""Answers the queries on standard input with DuckDB, on the Parquet files in the folder that the argument names."""
import json
import sys

import duckdb

db = duckdb.connect(config={"threads": 1})
db.execute(f"SET TimeZone = 'UTC'; CREATE TABLE t AS FROM read_parquet('{sys.argv[1]}/*', union_by_name = true)")
# DuckDB's use of statistics is no part of the question, and overlooks NaN.
db.execute("SET disabled_optimizers = 'filter_pushdown,statistics_propagation,top_n'")
answers = []
for query in json.load(sys.stdin):
    try:
        result = db.sql(query)
        types = [str(t).replace("TIMESTAMP WITH TIME ZONE", "TIMESTAMPTZ") for t in result.types]
        texts = [f"to_json(#{i})::varchar" if t.endswith("]") or t.startswith("STRUCT") else f"#{i}::varchar" for i, t in enumerate(types, 1)]
        answers.append({"Types": types, "Rows": result.project(", ".join(texts)).fetchall()})
    except duckdb.Error as error:
        answers.append({"Error": str(error).split("\n")[0]})
json.dump(answers, sys.stdout)

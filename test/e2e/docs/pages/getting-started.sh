#: quick
#: portable
#: needs duckdb-wheels
#: varies bin/tidewater dev
#: varies verify flights (1)
#: varies restore --data-dir
#: varies --nodes 3
#: varies cluster status
#: retry cluster status
#: ignore direct I/O: true
clone
export PIP_NO_INDEX=1 PIP_FIND_LINKS=$TOOLS/wheels

#: before venv/bin/python delays.py
block 'import duckdb' >delays.py

#: after carol
wait "$server" || true
dev

#: before kill -9 $(cat tidewater-data/node/LOCK)
# A reader takes more than a second to get here.
bucket='s3://tidewater?endpoint=http://127.0.0.1:9000' AWS_ACCESS_KEY_ID=tidewater AWS_SECRET_ACCESS_KEY=tidewater uploaded 27007

#: before rm -r tidewater-data/node
stop

#: after --data-dir restored (2)
unset "${!TIDEWATER_@}" # the other terminals lack them

#: before --nodes 3
stop

#: before rm -r tidewater-data restored
stop

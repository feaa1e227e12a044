#: needs engines
export PATH=$TOOLS/venv/bin:$PATH PIP_NO_INDEX=1
cp "$REPO/demo/flights/flight.schema.json" .
dev
tidewater topic create orders --tiered=false

#: after tidewater.iceberg.time.type=string
gzip -dc "$REPO/demo/flights/flights-2013-01.jsonl.gz" | tidewater produce flights -p 0
prints '^27004$' python -c "$(block 'import load_catalog')"
prints '^SELECT count' python -c "$(block 'import load_catalog' && block 'create_view')"
prints '\(0, 27003\)' python -c "$(block 'import duckdb')"
prints '27003' python -c "$(block 'import load_catalog' && block 'import polars')"
prints '27003' python -c "$(block 'import load_catalog' && block 'from datafusion')"
prints '^0,27003$' python -c 'import chdb.session, sys; print(chdb.session.Session().query(sys.argv[1]))' "$(block 'DataLakeCatalog')"

#: before user set spark
prints carrier inline 'tidewater table describe topics.flights'
stop
dev --data-dir modes
inline 'tidewater topic create events --table'
tidewater topic create plain
echo '{"id": 7}' | tidewater produce plain
inline 'tidewater topic alter orders --table' orders=plain
prints '^7$' tidewater sql 'select id from plain'
inline 'tidewater topic create flights --tiered --json-schema flight.schema.json'
inline 'tidewater topic create orders --tiered -c tidewater.iceberg.mode=key_value'
inline 'tidewater topic create trips --tiered -c tidewater.iceberg.mode=value_schema_id_prefix'
stop
aws
host 1 b1.example
tidewater cert b1.example,127.0.0.1
cp certificates/ca.pem .
echo admin:secret >users
echo secret >admin.password
echo PASSWORD >spark.password
bucket='s3://logs?endpoint=https://s3.example'
broker --kafka-addr 0.0.0.0:9092 --kafka-advertised b1.example:9092 --catalog-addr 0.0.0.0:8181 --kafka-security SASL_SSL \
  --kafka-cert certificates/b1.example.pem --kafka-key certificates/b1.example.key \
  --sasl-users-file users --authorization --super-users User:admin
export TIDEWATER_USER=admin TIDEWATER_PASSWORD_FILE=admin.password TIDEWATER_TLS_CA=ca.pem
flights
unset "${!AWS_@}"

#: after acl allow User:spark
prints '^27004$' python -c "from pyiceberg.catalog import load_catalog
$(block 'credential="spark:PASSWORD"')
print(c.load_table('topics.flights').scan().to_arrow().num_rows)"

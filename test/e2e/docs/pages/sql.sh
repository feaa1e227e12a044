dev
tidewater topic create flights --tiered --json-schema "$REPO/demo/flights/flight.schema.json"
gzip -dc "$REPO/demo/flights/flights-2013-01.jsonl.gz" | tidewater produce flights

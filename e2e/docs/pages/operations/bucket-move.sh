#: varies
aws
broker
tidewater topic create orders --tiered -c tidewater.iceberg.mode=key_value
fill orders 1000
uploaded 1000

#: after bucket move
tidewater bucket check --read-all --bucket 's3://lake/logs?region=eu-west-1'
tidewater verify orders

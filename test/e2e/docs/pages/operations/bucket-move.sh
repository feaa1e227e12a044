#: varies
aws
broker
tidewater topic create orders --tiered -c tidewater.iceberg.mode=key_value
fill orders 1000
uploaded 1000
new='s3://lake/logs?region=eu-west-1'

#: before bucket move
# A move is killed before its switch, and then cancelled.
tidewater bucket move --bucket "$bucket" --to "$new" >move.log 2>&1 &
mover=$!
eventually grep 'waiting for brokers' move.log
crash "$mover"
inline 'tidewater bucket move --bucket OLD --cancel' "OLD=$bucket"

#: end
inline 'tidewater bucket check --read-all --bucket NEW' "NEW=$new"
inline 'tidewater verify TOPIC' TOPIC=orders
prints '^moved ' inline 'tidewater bucket move --bucket NEW --to OLD' "NEW=$new" "OLD=$bucket"
tidewater verify orders

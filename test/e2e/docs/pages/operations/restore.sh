#: varies restore --rehearse
#: varies restore --data-dir
#: retry group describe
#: quick
aws
broker
tidewater topic create orders -p 6 --tiered
tidewater topic create audit --tiered=false
tidewater group seek billing orders --to earliest
fill orders 6664 -p 2
fill orders 1119 -p 3
uploaded 7783
eventually prints 'Groups +1 ' tidewater restore --drill --bucket "$bucket"

#: after broker --data-dir rehearsed
prints '^3:1118' tidewater consume orders --from earliest -o table -b 127.0.0.1:19092

#: before restore --data-dir
# The group reads ten records that never reach the bucket.
tidewater topic alter orders --set remote.log.copy.disable=true
fill orders 10 -p 3
tidewater group seek billing orders --to latest
stop # uploads the offsets
rm -r /var/lib/tidewater
shown 'may still be running' tidewater restore --data-dir /var/lib/tidewater --bucket "$bucket"
age "$WORK/store" '1 minute'

#: after restore --data-dir
broker --rpc-addr broker-1.example

#: before group describe
eventually prints '^orders +3 +1119 +1119 ' tidewater group describe billing # the restore has lowered the offset
"$RUNNER" commit billing orders 3 1129

#: after --to 1119
prints '^orders +3 +1119 +1119 ' tidewater group describe billing

#: end
grow 2 3
inline 'tidewater partition replicas 3 --all --admin BROKER:9644' BROKER=127.0.0.1
replicated orders

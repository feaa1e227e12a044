#: needs kafka
aws
broker
tidewater topic create orders --tiered
fill orders 10
uploaded 10

#: after tidewater replica (1)
eventually prints '^0:9' tidewater consume orders --from earliest -o table -b 127.0.0.1:9192
kafka-share-groups.sh "${kafka[@]}" --reset-offsets --group workers --topic orders --to-earliest --execute
prints '^workers +orders +0 +0' inline 'kafka-share-groups.sh --bootstrap-server SOURCE --describe --group G' SOURCE=127.0.0.1:9092 G=workers
prints '^workers +orders +0 +0' inline 'kafka-share-groups.sh --reset-offsets' \
  --bootstrap-server 127.0.0.1:9192 --group workers --topic orders --to-earliest --execute

#: before --seeds
stop "$server"
rm -r /var/lib/tidewater-replica
for n in 1 2 3; do host $n r$n; done
for n in 2 3; do
  machine $n
  background "replica-$n" become $n tidewater replica --bucket "$bucket" --data-dir /var/lib/tidewater-replica \
    --node-id $n --kafka-addr r$n:9192 --rpc-addr r$n --seeds r1,r2,r3
done

#: after --seeds
eventually prints '^0:9' tidewater consume orders --from earliest -o table -b r1:9192

#: end
tidewater group seek billing orders --to earliest -b r1:9192
inline 'tidewater partition replicas 3 __consumer_offsets' --admin 127.0.0.1:9744

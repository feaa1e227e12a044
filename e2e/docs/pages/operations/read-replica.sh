aws
broker
tidewater topic create orders --tiered
fill orders 10
uploaded 10

#: after tidewater replica (1)
eventually prints '^0:9' tidewater consume orders --from earliest -b 127.0.0.1:9192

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
eventually prints '^0:9' tidewater consume orders --from earliest -b r1:9192

#: varies
cluster
tidewater topic create orders -p 6 --tiered=false
fill orders 1000
healthy
crash "${brokers[2]}" "${brokers[3]}"
stop "${brokers[1]}"
cp /etc/tidewater/tidewater.yaml .

#: before replicas 3 --all
start 1
joined 1
rm -r "$WORK"/machine-[23]/lib/tidewater
start 2 3
joined 2 3

#: after replicas 3 --all
eventually prints '^3 +active +6 ' tidewater cluster brokers

#: needs kafka
#: varies
#: retry topic describe
private /mnt
aws
for n in 1 2 3; do configure $n; done
# Broker 2 has three disks.
sed -i /^data-dir/d "$WORK/machine-2/etc/tidewater.yaml"
block 'more-data-dirs' >>"$WORK/machine-2/etc/tidewater.yaml"
start 1 2 3
joined 1 2 3
tidewater topic create orders -p 2 -r 1 --tiered
fill orders 1000

#: before cat plan.json
echo '{"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[2,3,1],"log_dirs":["/mnt/b/tidewater","any","any"]}]}' >plan.json

#: after --verify
eventually prints 'replica orders-0-2 completed successfully' \
  kafka-reassign-partitions.sh --bootstrap-server localhost:9092 --reassignment-json-file plan.json --verify
prints '/mnt/b/tidewater' inline 'kafka-log-dirs.sh --describe' "${kafka[@]}"

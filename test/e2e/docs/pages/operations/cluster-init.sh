#: retry cluster status
aws
serves() { eventually curl -sf --cacert prod/admin/ca.pem "https://127.0.0.$1:9644/health/ready"; }

#: after broker-1.log
brokers[1]=$!

#: after broker-2.log
brokers[2]=$!

#: after broker-3.log
brokers[3]=$!
for n in 1 2 3; do serves $n; done

#: before --take-over
tidewater topic create orders
fill orders 10
eventually prints 'bring back 10 records' tidewater restore --dry-run --config prod/broker-1/tidewater.yaml
crash "${brokers[@]}"
rm -r prod/broker-?/data

#: after --take-over
for n in 1 2 3; do
  background "broker-$n" tidewater broker --config "prod/broker-$n/tidewater.yaml"
  serves $n
done
prints '"id":10' tidewater consume orders --from earliest -n 10
replicated orders

#: end
# The same on three machines.
stop
tidewater cluster init broker-{1,2,3}.example --dir spread --bucket 's3://lake?region=eu-west-1'
for n in 1 2 3; do
  machine $n
  cp "spread/broker-$n"/* "$WORK/machine-$n/etc/"
done
start 1 2 3
export TIDEWATER_PROFILES_FILE=$PWD/spread/admin/profiles.yaml
eventually tidewater topic create orders -r 3
prints '^Open ports +none' tidewater cluster status

#: varies
aws
host 2 standby
machine 2
openssl rand -hex 32 >token
export TIDEWATER_ADMIN_TOKEN_FILE=$PWD/token
printf 'data-dir: /var/lib/tidewater\nbucket: %s\n' "$bucket" >/etc/tidewater.yaml
# sites: starts a source on this machine, and its read replica on the machine standby.
sites() {
  broker
  tidewater topic create orders -p 3 --tiered
  fill orders 120
  uploaded 120
  replica
}
replica() {
  background replica become 2 tidewater replica --bucket "$bucket" --data-dir /var/lib/tidewater \
    --kafka-addr 0.0.0.0:9192 --kafka-advertised standby:9192 --admin-addr 0.0.0.0:9744
  standby=$!
  eventually curl -sf http://standby:9744/health/ready
}
sites

# The replica is killed during a promote. The source stands still meanwhile, so that the promote cannot get further.
kill -STOP "${brokers[1]}"
background promote tidewater replica promote --admin standby:9744 --wait 10m
eventually prints . find "$WORK/store/logs" -type f -path '*/handover/*'
crash "$standby"
kill -CONT "${brokers[1]}"
eventually prints cancel-promote bash -c 'tidewater cluster status || true'
inline 'tidewater replica cancel-promote --admin SOURCE:9644' SOURCE=127.0.0.1
tidewater topic create resumed
tidewater topic delete resumed
replica

#: after tidewater replica promote --admin standby:9744
eventually prints fenced bash -c 'tidewater cluster status || true'

#: before --take-over
# A new source, which is lost with 20 records that the bucket lacks.
stop
rm -r "$WORK"/store/logs/* "$WORK"/machine-?/lib/*
sites
stop "${brokers[1]}"
HTTPS_PROXY=http://127.0.0.1:1 broker
fill orders 20 -p 2
crash "${brokers[1]}"
shown 'does not answer, but' tidewater replica promote --admin standby:9744 --wait 2s

#: before replica failback
shown 'the bucket is owned by' timeout 60 tidewater broker --config /etc/tidewater.yaml

#: before replica replay
mkdir broker-1
cp -r /var/lib/tidewater/failback-1 broker-1/

#: after --more-data-dirs
eventually prints '^140$' bash -c 'tidewater consume orders --from earliest -b 127.0.0.1:9192 | wc -l'

#: end
# The writes return to this site, whose broker then gets two more.
tidewater replica promote --admin 127.0.0.1:9744
stop
background broker-1 inline 'tidewater broker --config /etc/tidewater.yaml' --rpc-addr broker-1.example --admin-addr 0.0.0.0:9644
ready
grow 3 4
inline 'tidewater partition replicas 3 --all --admin BROKER:9644' BROKER=broker-1.example
replicated orders
tidewater topic create refunds -r 1
inline 'tidewater partition replicas 3 --all'
replicated refunds

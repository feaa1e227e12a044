#: needs kafka
#: suite monitoring promtool test rules
#: varies cluster status
#: retry cluster status
aws
openssl rand -hex 32 >/etc/tidewater/admin-token
export TIDEWATER_ADMIN_TOKEN_FILE=/etc/tidewater/admin-token
host 1 collector.example
printf 'data-dir: /var/lib/tidewater\nbucket: %s\nadmin-addr: 0.0.0.0:9644\n' "$bucket" >/etc/tidewater/tidewater.yaml
start 1
joined 1
tidewater topic create orders --tiered
prints 'root +DEBUG' inline 'tidewater cluster log-level debug'
prints 'root +INFO' inline 'tidewater cluster log-level default'
inline 'kafka-configs.sh --entity-type broker-loggers' "${kafka[@]}" --entity-name 1 --alter --add-config broker.kafka=DEBUG

#: before cluster status
crash "$store"
fill orders 10

#: after cluster status
prints '"problems".*"remedy"' inline 'tidewater cluster status -o json'

#: before tidewater broker
stop

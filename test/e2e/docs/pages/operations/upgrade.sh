#: needs kafka
#: varies
cluster

#: end
inline 'kafka-features.sh --bootstrap-server BROKER upgrade --feature tidewater.version=LEVEL' LEVEL=29 BROKER=127.0.0.1:9092

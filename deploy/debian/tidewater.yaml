# Settings of the Tidewater broker. `tidewater broker --help` lists all of them.
# After a change: sudo -u tidewater tidewater check --config /etc/tidewater/tidewater.yaml
#
# Set node-id, seeds and bucket before the first start. Without seeds, the broker founds a cluster of its own.
node-id: 1
data-dir: /var/lib/tidewater/data
bucket-keys-file: /etc/tidewater/bucket-keys.yaml
link-keys-file: /etc/tidewater/link-keys.yaml

# Only this machine can connect. Set up TLS and logins before you listen on other addresses.
kafka-addr: 127.0.0.1:9092
admin-addr: 127.0.0.1:9644

# For tiered topics and Iceberg tables. Keys belong in /etc/tidewater/environment.
# bucket: s3://NAME?region=eu-west-1

# For a cluster:
# rack: eu-west-1a
# rpc-addr: 0.0.0.0:33145
# rpc-advertised: broker-1.example:33145
# seeds: [broker-1.example, broker-2.example, broker-3.example]
# rpc-cert: /etc/tidewater/broker.pem
# rpc-key: /etc/tidewater/broker.key
# rpc-ca: /etc/tidewater/ca.pem

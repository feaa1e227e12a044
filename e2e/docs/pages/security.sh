#: needs ssh kafka
#: varies cluster status (1)
#: retry cluster status (1)
aws
sshd 1

#: after openssl rand -base64 32 > metadata-keys
for n in 1 2 3; do
  [ $n = 1 ] || certify $n
  cp users admin-token metadata-keys "$WORK/machine-$n/etc/"
  block 'node-id: 1' | settings $n >"$WORK/machine-$n/etc/tidewater.yaml"
done
cp certificates/ca.pem .
start 1 2 3
for n in 1 2 3; do eventually curl -sf --cacert ca.pem "https://broker-$n.example:9644/health/ready"; done

#: before user set billing
openssl rand -hex 12 >billing.password

#: after acl list
echo wrong >wrong.password
tidewater topic list -b broker-1.example:9092 --user billing --password-file wrong.password && false
shown 'login failed' cat "$WORK/logs/broker-1.log"

#: before kafka-delegation-tokens.sh
cat >client.properties <<END
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=ca.pem
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="billing" password="$(<billing.password)";
END

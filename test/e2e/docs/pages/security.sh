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
for n in 1 2 3; do background "broker-$n" become $n inline 'tidewater broker --config /etc/tidewater/tidewater.yaml'; done
for n in 1 2 3; do eventually curl -sf --cacert ca.pem "https://broker-$n.example:9644/health/ready"; done

#: after acl list
echo wrong >wrong.password
tidewater topic list -b broker-1.example:9092 --user billing --password-file wrong.password && false
shown 'login failed' cat "$WORK/logs/broker-1.log"

#: before produce orders
shop=(--user shop --password-file shop.password)
for n in 1 2 3; do eventually prints orders tidewater topic list "${shop[@]}" -b "broker-$n.example:9092"; done

#: after produce orders
tidewater topic create other -b broker-1.example:9092
prints AUTHORIZATION_FAILED bash -c '! echo hello | tidewater produce other --schema none "$@"' - "${shop[@]}" -b broker-1.example:9092

#: before kafka-delegation-tokens.sh
cat >client.properties <<END
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=ca.pem
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="billing" password="$(<billing.password)";
END

#: end
sed "s|username=.*|username=\"admin\" password=\"$(sed -n 's/^admin://p' users)\";|" client.properties >admin.properties
prints 'SCRAM.*billing' inline 'kafka-configs.sh --entity-type users' --describe --entity-name billing \
  --bootstrap-server broker-1.example:9092 --command-config admin.properties

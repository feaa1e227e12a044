#: needs kafka kerberos librdkafka
# Machine 1 is also the KDC of both realms. EXAMPLE.COM trusts PARTNER.ORG.
aws
export PATH=$PATH:/usr/sbin KRB5CCNAME=FILE:$WORK/tickets TIDEWATER_PROFILES_FILE=$WORK/profiles.yaml
touch "$TIDEWATER_PROFILES_FILE"
cat >/etc/krb5.conf <<END
[libdefaults]
default_realm = EXAMPLE.COM
rdns = false
dns_canonicalize_hostname = false
[realms]
EXAMPLE.COM = {
  kdc = broker-1.example
}
PARTNER.ORG = {
  kdc = broker-1.example
}
[domain_realm]
.example = EXAMPLE.COM
END
mkdir -p /etc/krb5kdc
echo '[realms]' >/etc/krb5kdc/kdc.conf
for realm in EXAMPLE.COM PARTNER.ORG; do
  printf '%s = {\ndatabase_name = %s\nkey_stash_file = %s.stash\n}\n' $realm "$WORK/$realm" "$WORK/$realm" >>/etc/krb5kdc/kdc.conf
  kdb5_util -r $realm -P master create -s
  kadmin.local -r $realm addprinc -pw trust krbtgt/EXAMPLE.COM@PARTNER.ORG
done
background kdc krb5kdc -n -r EXAMPLE.COM -r PARTNER.ORG

# principal NAME@REALM FILE [FLAG...]: creates a principal, and adds its keys to a keytab.
principal() {
  kadmin.local -r "${1#*@}" addprinc -randkey "$1"
  kadmin.local -r "${1#*@}" ktadd -k "$2" "${@:3}" "$1"
}
principal admin@EXAMPLE.COM admin.keytab
principal billing@EXAMPLE.COM billing.keytab
principal admin@PARTNER.ORG partner.keytab

# logins RESULT: prints the counter of broker 1.
logins() { curl -sf --cacert ca.pem https://broker-1.example:9644/metrics | sed -n "s/^tidewater_kerberos_logins_total{result=\"$1\"} //p"; }
# refused RESULT TEXT COMMAND...: the command fails, and broker 1 counts and logs the reason.
refused() {
  local before
  before=$(logins "$1")
  if "${@:3}"; then echo "logged in: ${*:3}" && return 1; fi
  [ "$(logins "$1")" -gt "$before" ]
  grep -E "login failed.*Kerberos: $2" "$WORK/logs/broker-1.log"
}
# list is one login of kcat. It does not retry, so that the broker's limit for log lines is not reached.
list=(kcat -F kcat.conf -L -m 2 -X reconnect.backoff.ms=60000 -X reconnect.backoff.max.ms=60000)
at=(--bootstrap-server broker-1.example:9092)

#: before tidewater check
# The cluster of docs/security.md, with sessions that are short enough to end during the test.
tidewater cert broker-{1,2,3}.example
cp certificates/ca.pem .
echo "admin:$(openssl rand -hex 12)" >users
openssl rand -hex 32 >admin-token
openssl rand -base64 32 >metadata-keys
for n in 1 2 3; do
  certify $n
  cp users admin-token metadata-keys "$WORK/machine-$n/etc/"
  cp broker-$n.keytab "$WORK/machine-$n/etc/broker.keytab"
  { block 'node-id: 1' docs/security.md && block 'sasl-kerberos-keytab:'; } | settings $n | sed 's/^sasl-session: .*/sasl-session: 5s/' \
    >"$WORK/machine-$n/etc/tidewater.yaml"
done

#: after tidewater check
start 1 2 3
for n in 1 2 3; do eventually curl -sf --cacert ca.pem "https://broker-$n.example:9644/health/ready"; done
block 'ssl.ca.location' >kcat.conf
block 'ssl.truststore.type' >client.properties
sed s/billing/admin/g client.properties >admin.properties
openssl rand -hex 12 >billing.password

#: after kafka-console-consumer.sh
# Kafka's other tools, and the rights of a user.
kafka-topics.sh "${at[@]}" --command-config admin.properties --create --topic load --partitions 3 --replication-factor 3
kafka-acls.sh "${at[@]}" --command-config admin.properties --add --allow-principal User:billing --operation Read --operation Write --topic load
kafka-acls.sh "${at[@]}" --command-config client.properties --list && false
prints '^billing +orders' kafka-consumer-groups.sh "${at[@]}" --command-config client.properties --describe --group billing
prints 'principal.to.local.rules=RULE.*PARTNER' kafka-configs.sh "${at[@]}" --command-config admin.properties --describe --all --broker 1
prints 'User:billing' kafka-delegation-tokens.sh "${at[@]}" --command-config client.properties --create --max-life-time-period -1
# kafka-python 2.0 sends its tokens without requests around them.
prints "orders" /usr/bin/python3 -c "import kafka; print(kafka.KafkaConsumer(bootstrap_servers='broker-1.example:9092', api_version=(1, 0),
  security_protocol='SASL_SSL', ssl_cafile='ca.pem', sasl_mechanism='GSSAPI').topics())"

#: before ktadd -k /etc/tidewater/broker.keytab
# Java and kcat write through the change of the key, and authenticate again every few seconds. Java's ticket is short, so that it
# also needs a new one. kcat's is long, because MIT's library fails in the last second of a ticket. It gets a new one by kinit.
export KRB5CCNAME=FILE:$WORK/writer-tickets
kinit -k -t billing.keytab billing
kvno kafka/broker-1.example
kadmin.local modprinc -maxlife '10 seconds' kafka/broker-1.example
kafka-producer-perf-test.sh "${at[@]}" --command-config client.properties --topic load --num-records 1500 --record-size 10000 --throughput 25 \
  --print-metrics >java.out 2>&1 &
java=$!
until [ -e enough ]; do printf '%01100d\n' 0 && sleep 0.1; done | tee kcat.in |
  kcat-new -F kcat.conf -P -t load -X sticky.partitioning.linger.ms=0 -d broker,security >kcat.out 2>&1 &
kcat=$!
export KRB5CCNAME=FILE:$WORK/tickets
eventually prints 'records sent' cat java.out

#: before ktremove
kadmin.local modprinc -maxlife '1 day' kafka/broker-1.example
sleep 12 # until Java's ticket for the old key has expired; kcat still uses its own
KRB5CCNAME=FILE:$WORK/writer-tickets kinit -k -t billing.keytab billing
sleep 2 # for a login that is under way

#: after ktremove
accepted=$(logins accepted)
sleep 7 # longer than a session
kill -0 $java
kill -0 $kcat
touch enough
wait $java
wait $kcat
[ "$(logins accepted)" -ge $((accepted + 2)) ]
[ "$(logins key)" = 0 ]
prints 'successful-reauthentication-total.*: [1-9][0-9]\.' cat java.out
prints 'failed-reauthentication-total.*: 0\.0' cat java.out
[ "$(grep -c 'broker-1.*UP -> REAUTH' kcat.out)" -ge 3 ]
grep -E '^%[0-6]|^% ERROR' kcat.out && false
grep 'did not authenticate again' "$WORK"/logs/broker-?.log && false
# A ticket for the removed key no longer works.
refused key 'wrong key: .* the client needs a new ticket' "${list[@]}"
kinit -k -t billing.keytab billing
prints "^$((1500 + $(wc -l <kcat.in)))$" sh -c 'kcat -F kcat.conf -C -t load -e -q -f "%o\n" | wc -l'
prints 'loaded the changed sasl-kerberos-keytab.*version 3' cat "$WORK/logs/broker-1.log"

#: before kinit -k -t admin.keytab admin (2)
# A user of the trusted realm gets the name that its rule makes, and not that of the local administrator.
kinit -k -t partner.keytab admin@PARTNER.ORG
tidewater topic create theirs && false
"${list[@]}"

#: end
eventually prints 'User:admin-partner' tidewater audit --resource theirs
# Each kind of AES key works, with each client.
for cipher in aes128-cts-hmac-sha1-96 aes128-cts-hmac-sha256-128 aes256-cts-hmac-sha384-192; do
  kadmin.local ktadd -k /etc/tidewater/broker.keytab -e $cipher:normal kafka/broker-1.example
  kadmin.local setstr kafka/broker-1.example session_enctypes $cipher
  kinit -k -t billing.keytab billing
  prints orders tidewater topic list # first, so that it has to request the ticket itself
  prints orders "${list[@]}"
  prints "$cipher, $cipher" klist -e
done
prints orders kafka-topics.sh "${at[@]}" --command-config client.properties --list

# The log names a wrong clock, service name and key.
refused clock 'wrong clock' timeout 10 faketime -f +10m "${list[@]}"
shown 'login failed' cat "$WORK/logs/broker-1.log"
principal other/broker-1.example@EXAMPLE.COM other.keytab
refused service 'wrong service name: the ticket is for other/broker-1' "${list[@]}" -X sasl.kerberos.service.name=other
kadmin.local ktadd -k lost.keytab -e aes256-cts-hmac-sha384-192:normal kafka/broker-1.example
kinit -k -t billing.keytab billing
refused key 'wrong key: .* install the new keytab' tidewater topic list

# The cluster notices a lost keytab without a login.
rm "$WORK/machine-2/etc/broker.keytab"
eventually prints 'sasl-kerberos-keytab cannot be used' \
  sh -c 'tidewater cluster status --admin https://broker-1.example:9644 --admin-ca ca.pem --token-file admin-token || true'

# The table that the unit test of the rules uses says what Kafka does.
rules=$REPO/security/kerberos/testdata
prints 'cases agree' java -cp "$(sed -n 's/.*-cp "\([^"]*\)".*/\1/p' "$(command -v kafka-topics.sh)")" "$rules/Rules.java" "$rules/rules.txt"

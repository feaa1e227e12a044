private /home
mkdir /home/alice
echo secret >/home/alice/prod.txt
echo alice:secret >users
tidewater cert broker-1.example
export SSL_CERT_FILE=$PWD/certificates/ca.pem
dev --kafka-addr 0.0.0.0:9092 --kafka-advertised broker-1.example:9092 --kafka-security SASL_SSL --sasl-users-file users \
  --kafka-cert certificates/broker-1.example.pem --kafka-key certificates/broker-1.example.key

#: end
inline 'tidewater profile use prod'
tidewater topic list
tidewater profile use
prints '^prod +false' tidewater profile list

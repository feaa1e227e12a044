#: portable
dev

#: before consume orders
tidewater topic create orders
printf '\0\0\0\0\1\2\n' | tidewater produce orders # schema 1, and the Avro value 1

#: after consume orders
prints '\{"id": ?1\}' tidewater consume orders --from earliest -b 127.0.0.1:9092 --registry http://127.0.0.1:8081

#: end
echo '{"type": "record", "name": "Refund", "fields": [{"name": "id", "type": "long"}]}' >refund.avsc
inline 'tidewater schema add SUBJECT FILE' SUBJECT=refunds-value FILE=refund.avsc
inline 'tidewater schema check SUBJECT FILE' SUBJECT=refunds-value FILE=refund.avsc
prints Refund inline 'tidewater schema show SUBJECT' SUBJECT=refunds-value
prints BACKWARD inline 'tidewater schema level SUBJECT' SUBJECT=refunds-value
inline 'tidewater schema delete SUBJECT' SUBJECT=refunds-value

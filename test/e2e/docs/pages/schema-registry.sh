#: portable
dev

#: before produce orders
tidewater topic create orders

#: after consume orders
prints '\{"id": ?1\}' tidewater consume orders --from earliest

#: end
echo '{"type": "record", "name": "Refund", "fields": [{"name": "id", "type": "long"}]}' >refund.avsc
inline 'tidewater schema add SUBJECT FILE' SUBJECT=refunds-value FILE=refund.avsc
inline 'tidewater schema check SUBJECT FILE' SUBJECT=refunds-value FILE=refund.avsc
prints Refund inline 'tidewater schema show SUBJECT' SUBJECT=refunds-value
prints BACKWARD inline 'tidewater schema level SUBJECT' SUBJECT=refunds-value
inline 'tidewater schema delete SUBJECT' SUBJECT=refunds-value

#: portable
dev

#: before consume orders
tidewater topic create orders
printf '\0\0\0\0\1\2\n' | tidewater produce orders # schema 1, and the Avro value 1

#: after consume orders
prints '\{"id": ?1\}' tidewater consume orders --from earliest --registry http://127.0.0.1:8081

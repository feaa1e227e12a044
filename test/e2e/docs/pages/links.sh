#: replace kafka-1:9092 127.0.0.1:19092
dev
# A second Tidewater cluster is the source.
background source tidewater broker --data-dir "$WORK/source" --kafka-addr 127.0.0.1:19092 --admin-addr 127.0.0.1:19644 --catalog-addr ''
ready 19644
tidewater topic create orders.eu --brokers 127.0.0.1:19092
tidewater topic create orders.us --brokers 127.0.0.1:19092
fill orders.eu 100 --brokers 127.0.0.1:19092

#: before tidewater link verify old
eventually prints '^orders.eu +mirroring +0 ' tidewater link describe old

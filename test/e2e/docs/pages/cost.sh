#: portable
dev
tidewater topic create orders

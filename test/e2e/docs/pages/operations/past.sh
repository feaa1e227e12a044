#: replace 2026-12-26T02:20:00Z $before
#: retry --dry-run
aws
broker
tidewater topic create orders --tiered -c tidewater.iceberg.mode=key_value
fill orders 1000
eventually prints ' 1000 +1000 +0$' tidewater topic restore orders --as copy --at 0s --dry-run
before=$(date -u +%FT%T.%3NZ)
tidewater topic create refunds --tiered
fill orders 500
tidewater verify orders

#: after topic restore
tidewater topic delete orders-before

#: end
tidewater topic delete orders
prints '^orders +0 +0 +1500 ' inline 'tidewater topic restore orders'

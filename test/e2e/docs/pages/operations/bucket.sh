#: quick
#: varies
#: retry bucket inventory
aws
broker
block 'per-gib-month' >prices.yaml
tidewater topic create orders --tiered -c segment.bytes=1048576
tidewater topic create rows --tiered -c tidewater.iceberg.mode=key_value
fill rows 10
tidewater verify rows
bulk orders 5
segments() { find "$WORK/store" -path '*/orders~*' -name '*.segment' | sort; }

#: before bucket check
inline 'tidewater bucket check --repair --bucket URL' "URL=$bucket"
eventually prints '^0 .* [1-9][0-9]{6} +[0-9]+$' tidewater topic describe orders
rm "$(segments | sed -n 1p)"

#: portable
#: needs kafka
dev
tidewater topic create orders
inline 'tidewater partition list --leaderless'
tidewater group seek billing orders --to earliest
prints successful inline 'kafka-consumer-groups.sh --delete' "${kafka[@]}" --group billing

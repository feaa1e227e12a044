#: portable
dev
tidewater topic create orders
inline 'tidewater partition list --leaderless'
inline 'tidewater partition list --under-replicated'
tidewater group seek billing orders --to earliest
prints '^orders ' inline 'tidewater group describe GROUP' GROUP=billing

# Another writer rolls a table back to its first snapshot.
tidewater topic create rows -p 1 --tiered -c tidewater.iceberg.mode=key_value
table=http://127.0.0.1:8181/v1/namespaces/topics/tables/rows
fill rows 10
tidewater verify rows
first=$(curl -sf $table | grep -oE '"current-snapshot-id": ?[0-9]+' | tr -dc 0-9)
fill rows 10
tidewater verify rows
curl -sf $table -H 'Content-Type: application/json' \
  -d '{"requirements":[],"updates":[{"action":"set-snapshot-ref","ref-name":"main","type":"branch","snapshot-id":'"$first"'}]}'
fill rows 10
eventually inline 'tidewater table resolve TABLE re-translate' TABLE=topics.rows
eventually tidewater verify rows

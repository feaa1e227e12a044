#: portable
#: varies
clone

#: after bin/tidewater dev
echo '{"type":"object","properties":{"country":{"type":"string"},"sku":{"type":"string"},"qty":{"type":"integer"},
  "total":{"type":"number"}}}' >order.json
tidewater topic create orders -p 1 --tiered --json-schema order.json

# Each line of the block is a filter, which the console must accept.
echo 'A-1:{"total":61}' | tidewater produce orders --key-separator :
search() { curl -sfG --data-urlencode "filter=$1" http://127.0.0.1:9644/topics/orders/messages/download; }
search 'value.(' && false
prints A-1 search "$(block 'value.total > 60' | sed -n 1p)"
while read -r filter; do
  found=$(search "$filter")
  [[ $found != *'"error"'* ]]
done < <(block 'value.total > 60')

# The query must count the two orders that fit, and no other.
printf '{"country":"NO","sku":"%s","qty":%s,"total":%s}\n' TENT-2P 1 300 AXE-S 2 47 AXE-S 1 20 | tidewater produce orders
tidewater sql 'select count(*) from orders' # commits
prints '>347(\.0)?<' curl -sfG --data-urlencode "sql=$(block 'SELECT country')" http://127.0.0.1:9644/topics/orders/table/query

#: before role add-member
stop
dev --data-dir secured --authorization --super-users User:ANONYMOUS
tidewater role create analysts

#: after role add-member
prints '^User:alice@shop.example' tidewater role describe analysts

#: end
echo secret >password
inline 'tidewater user set NAME' NAME=alice <password
prints '^alice' tidewater user list

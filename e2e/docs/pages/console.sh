#: portable
#: varies
clone

#: after bin/tidewater dev
# Each line of the block is a filter, which the console must accept.
tidewater topic create orders
echo 'A-1:{"total":61}' | tidewater produce orders --key-separator :
search() { curl -sfG --data-urlencode "filter=$1" http://127.0.0.1:9644/topics/orders/messages/download; }
search 'value.(' && false
prints A-1 search "$(block 'value.total > 60' | sed -n 1p)"
while read -r filter; do
  found=$(search "$filter")
  [[ $found != *'"error"'* ]]
done < <(block 'value.total > 60')

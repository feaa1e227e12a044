#: quick
#: varies
aws
host 1 old
host 2 new
machine 2
openssl rand -hex 32 >token
export TIDEWATER_ADMIN_TOKEN_FILE=$PWD/token
broker --admin-addr 0.0.0.0:9644
background new become 2 tidewater broker --data-dir /var/lib/tidewater --bucket "$bucket" --admin-addr 0.0.0.0:9644
joined 2
tidewater topic create orders -p 3 --tiered
fill orders 1500 -p 0

#: after topic mount
prints '^0:1499' on 2 tidewater consume orders-eu --from earliest -o table

#: end
# An unmount fails, because uploads are paused, and is given up.
tidewater topic create orders -p 1 --tiered -c remote.log.copy.disable=true
fill orders 10
tidewater topic unmount orders --wait 2s && false
inline 'tidewater topic unmount orders --cancel'
fill orders 10

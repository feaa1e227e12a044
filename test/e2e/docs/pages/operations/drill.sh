#: quick
#: varies
aws
broker
tidewater topic create orders -p 4 --tiered
tidewater topic create audit --tiered=false
fill orders 1000
uploaded 1000

#: before --every 6h
mkdir /var/lib/node_exporter

#: after --every 6h
eventually prints '^tidewater_drill_failures.* 0$' cat /var/lib/node_exporter/drill.prom

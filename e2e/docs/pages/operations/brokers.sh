#: needs kafka
#: varies
#: retry cluster brokers
#: retry --moving
cluster
tidewater topic create payments -p 6
configure 4
start 4
joined 4
tidewater topic create refunds -p 8
fill refunds 1000

#: before decommission 4
tidewater cluster maintenance off 2
healthy

#: before replicas 3 --all
stop "${brokers[4]}"
tidewater topic create orders -p 6 -r 1
bulk orders 30 -p 0
tidewater group seek billing orders --to earliest
tidewater partition replicas 1 __consumer_offsets
settled() { ! tidewater partition list --moving | grep ' moving '; }
eventually settled
slow 2
slow 3

#: after --moving
fast 2
fast 3

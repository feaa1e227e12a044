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
inline 'tidewater cluster maintenance off 2'
for mode in on off; do inline 'tidewater cluster maintenance on\|off BROKER' "on\|off=$mode" BROKER=3; done
healthy

#: before replicas 3 --all
stop "${brokers[4]}"
tidewater topic create orders -p 6 -r 1
bulk orders 30 -p 0
tidewater group seek billing orders --to earliest
inline 'tidewater partition replicas COUNT TOPIC' COUNT=1 TOPIC=__consumer_offsets
settled() { ! tidewater partition list --moving | grep ' moving '; }
eventually settled
slow 2
slow 3

#: after --moving
fast 2
fast 3

#: end
prints '^orders ' inline 'tidewater partition list [TOPIC]' '[TOPIC]=orders'
eventually settled
inline 'tidewater partition list --moving'
host 5 broker-5.example
configure 5
start 5
joined 5
inline 'tidewater cluster decommission BROKER' BROKER=5

#: varies
#: retry cluster status
#: retry --moving
cluster
tidewater topic create orders -p 17
bulk orders 30 -p 0
crash "${brokers[3]}"

#: before --moving
rm -r "$WORK/machine-3/lib/tidewater"
slow 3
start 3
eventually prints ' moving ' tidewater partition list --moving

#: after --moving
fast 3
joined 3
healthy

#: end
# The machine is gone, and another with a new node id replaces it.
crash "${brokers[3]}"
configure 4
start 4
joined 4
inline 'tidewater cluster decommission 3'
healthy

# Machines stand in for pods.
cluster
configure 4
start 4
joined 4
tidewater topic create orders -p 4
inline 'tidewater cluster decommission N' N=4

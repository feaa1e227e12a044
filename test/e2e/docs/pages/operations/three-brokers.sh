#: quick
#: needs ssh
#: suite monitoring docker compose config
#: varies cluster status
#: retry cluster status
aws
sshd 1
mkdir -p /etc/sysctl.d

#: before tidewater check
block 'node-id: 1' >tidewater.yaml

#: before tidewater broker
for n in 2 3; do
  certify $n
  settings $n <tidewater.yaml >"$WORK/machine-$n/etc/tidewater.yaml"
done
start 2 3

#: after tidewater broker
joined 1 2 3

#: end
tidewater topic create single -p 1 -r 1
inline 'tidewater partition replicas 3 --all'
replicated single
machine 4
rm tidewater.yaml # dev would read it
background dev become 4 inline 'tidewater dev --nodes 3'
joined 4

#: quick
#: needs ssh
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

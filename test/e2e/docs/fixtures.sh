# The functions that scenarios use; see doc.go. They run in the shell of a page, with these variables:
#   REPO  the repository     PAGE   the page, from there     WORK  the page's scratch directory
#   TOOLS what install made  RUNNER the program of this package
# Machine N has the name broker-N.example and the address 10.0.0.N. The page's commands run on machine 1.
# shellcheck shell=bash

bucket='s3://logs?region=eu-west-1'
servers=() # processes that run in the background; the page's newest is also in $server
brokers=() # the process of the broker on each machine
kafka=(--bootstrap-server 127.0.0.1:9092) # for Kafka's tools

## Waiting and checking

# eventually COMMAND...: repeats the command until it succeeds, for two minutes at most.
eventually() {
  local end=$((SECONDS + 120))
  until "$@" >"$WORK/logs/eventually.log" 2>&1; do
    [ $SECONDS -lt $end ] || { echo "never succeeded: $*" && cat "$WORK/logs/eventually.log" && return 1; }
    sleep 0.1
  done
}

# prints PATTERN COMMAND...: the command succeeds, and a line of its output matches the pattern.
prints() {
  local output code=0
  output=$("${@:2}" 2>&1) || code=$?
  [ $code = 0 ] && grep -qE -- "$1" <<<"$output" || { echo "no success with a line like '$1' in: $output" && return 1; }
}

# block TEXT [PAGE]: prints the block of this page, or of another, that has the text. Write TEXT in single quotes.
block() { "$RUNNER" block "$1" "$REPO/${2:-$PAGE}"; }

# shown TEXT COMMAND...: the command, which may fail, prints the lines of this page's block with the text. Numbers may differ.
shown() { { "${@:2}" 2>&1 || true; } | "$RUNNER" shown "$1" "$REPO/$PAGE"; }

## Processes

# background NAME COMMAND...: starts a server, whose output goes to NAME.log.
background() {
  "${@:2}" >>"$WORK/logs/$1.log" 2>&1 &
  servers+=($!)
}

# stop [PID...]: stops these servers, or all, as Ctrl-C does.
stop() {
  [ $# -gt 0 ] || { set -- "${servers[@]}" && servers=(); }
  kill "$@" 2>/dev/null || true
  wait "$@" 2>/dev/null || true
}

# crash PID...: kills these servers.
crash() {
  kill -9 "$@"
  wait "$@" 2>/dev/null || true
}

## One machine; these fixtures are portable

# clone: makes the working directory look like a clone of the repository after `make build`.
clone() {
  local file
  for file in "$REPO"/*; do
    case ${file##*/} in bin | data | dist | tidewater-data | restored | three | venv | delays.py) ;; *) ln -s "$file" . ;; esac
  done
  mkdir bin
  ln -s "$(command -v tidewater)" bin/
}

# ready [PORT]: waits until the broker with this admin port is ready.
ready() { eventually curl -sf "http://127.0.0.1:${1:-9644}/health/ready"; }

# dev [FLAG...]: starts `tidewater dev`.
dev() {
  background dev tidewater dev "$@"
  ready
}

# fill TOPIC COUNT [FLAG...]: produces records, with keys so that every partition gets some.
fill() { seq "$2" | sed 's/.*/&:{"id":&}/' | tidewater produce "$1" --key-separator : "${@:3}"; }

# bulk TOPIC MEGABYTES [FLAG...]: produces records of 1 KB.
bulk() { seq -f %01000.0f "$(($2 * 1000))" | tidewater produce "$1" "${@:3}"; }

# uploaded COUNT: waits until a restore from $bucket would bring back this many records.
uploaded() { eventually prints "bring back $1 records" tidewater restore --dry-run --bucket "$bucket"; }

# flights: creates the topic flights, with a table and a month of records.
flights() {
  tidewater topic create flights -p 3 --tiered --json-schema "$REPO/demo/flights/flight.schema.json"
  gzip -dc "$REPO/demo/flights/flights-2013-01.jsonl.gz" | tidewater produce flights
}

## Namespaces

# sandbox: prepares the namespaces. Afterwards /etc, /var/lib and /run are the page's own.
sandbox() {
  mount -t tmpfs none /run
  mkdir /run/upper /run/work
  mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work /etc
  rm -rf /etc/tidewater /etc/hosts
  mkdir -p /etc/tidewater "$WORK"/machine-1/{etc,lib}
  mount --bind "$WORK/machine-1/etc" /etc/tidewater
  mount --bind "$WORK/machine-1/lib" /var/lib
  ip link set lo up
  ip link add lan address 02:00:00:00:00:01 type bridge # or its address changes with each new machine
  ip address add 10.0.0.1/24 dev lan
  ip link set lan up
  echo "127.0.0.1 localhost $HOSTNAME" >/etc/hosts
  local n
  for n in 1 2 3 4; do host $n broker-$n.example; done
}

# private DIRECTORY: replaces a directory with an empty one.
private() { mount --bind "$(mktemp -d -p "$WORK")" "$1"; }

# checkout: enters a view of the repository whose changes stay in the page's namespace.
checkout() {
  mkdir /run/checkout /run/checkout-upper /run/checkout-work
  mount -t overlay overlay -o "lowerdir=$REPO,upperdir=/run/checkout-upper,workdir=/run/checkout-work" /run/checkout
  cd /run/checkout
}

# host N NAME...: gives machine N further names.
host() { echo "10.0.0.$1 ${*:2}" >>/etc/hosts; }

# machine N: creates machine N unless it exists. Its /etc/tidewater and /var/lib are etc and lib in $WORK/machine-N.
machine() {
  [ ! -d "$WORK/machine-$1" ] || return 0
  mkdir -p "$WORK/machine-$1"/{etc,lib}
  ip netns add "machine-$1"
  ip link add "to-$1" up master lan type veth peer name eth0 netns "machine-$1"
  printf '%s\n' "address add 10.0.0.$1/24 dev eth0" 'link set eth0 up' 'link set lo up' | nsenter --net="/run/netns/machine-$1" ip -batch -
}

# become N COMMAND...: replaces the process with a command on machine N. Use it after background.
become() {
  [ "$1" != 1 ] || exec "${@:2}"
  # shellcheck disable=SC2016
  exec nsenter --net="/run/netns/machine-$1" unshare --mount \
    sh -c 'mount --bind "$0/etc" /etc/tidewater && mount --bind "$0/lib" /var/lib && exec "$@"' "$WORK/machine-$1" "${@:2}"
}

# on N COMMAND...: runs a command on machine N.
on() { (become "$@"); }

# slow N: limits the traffic to machine N to 2 MB/s, so that a copy lasts long enough to be seen. fast N ends that.
slow() { tc qdisc add dev "to-$1" root tbf rate 16mbit burst 128kb latency 20ms; }
fast() { tc qdisc delete dev "to-$1" root; }

# sshd N: lets scp copy files to machine N. Needs ssh.
sshd() {
  machine "$1"
  if [ ! -d "$HOME/.ssh" ]; then
    sed -i "s|^root:.*|root:x:0:0::$HOME:/bin/sh|" /etc/passwd
    mkdir -m 700 "$HOME/.ssh"
    ssh-keygen -q -t ed25519 -N '' -f "$HOME/.ssh/id_ed25519"
    cp "$HOME/.ssh/id_ed25519.pub" "$HOME/.ssh/authorized_keys"
    echo 'StrictHostKeyChecking accept-new' >"$HOME/.ssh/config"
    dropbearkey -t ed25519 -f "$WORK/host-key"
  fi
  background "sshd-$1" become "$1" dropbear -F -E -s -r "$WORK/host-key" -P "$WORK/sshd-$1.pid"
  unset 'servers[-1]' # stop leaves it running
  eventually ssh "broker-$1.example" true
}

# age DIRECTORY TIME: lets time pass for the objects of a development store, such as "2 hours".
age() { find "$1" -type f -exec touch -r {} -d "-$2" {} \; ; }

# aws_names: lets the names of S3 lead to this machine, whose programs trust the certificate $WORK/aws/s3.example.pem.
aws_names() {
  local names=(s3.example s3.eu-west-1.amazonaws.com s3.dualstack.eu-west-1.amazonaws.com)
  host 1 "${names[@]}"
  tidewater cert "$(IFS=, && echo "${names[*]}")" --dir "$WORK/aws"
  mkdir -p /etc/ssl/certs
  cat "$WORK/aws/ca.pem" >>/etc/ssl/certs/ca-certificates.crt
}

# aws: serves $bucket and s3://lake from $WORK/store, and exports the keys. The process is $store.
aws() {
  aws_names
  background store "$RUNNER" store "$WORK/store" "$WORK"/aws/s3.example.{pem,key}
  store=$!
  unset 'servers[-1]' # stop leaves it running
  export AWS_ACCESS_KEY_ID=KEY AWS_SECRET_ACCESS_KEY=SECRET
  eventually curl -s https://s3.example
}

## Brokers

# broker [FLAG...]: starts a single broker with $bucket. Needs aws.
broker() {
  background broker-1 tidewater broker --data-dir /var/lib/tidewater --bucket "$bucket" "$@"
  brokers[1]=$!
  ready
}

# settings N: turns the settings of broker 1 on standard input into those of broker N.
settings() {
  local zones=(c a b)
  sed "s/^node-id: 1/node-id: $1/; s/advertised: broker-1/advertised: broker-$1/; s/^rack: eu-west-1a/rack: eu-west-1${zones[$1 % 3]}/"
}

# certify N: copies the certificates of broker N from the folder certificates to its machine.
certify() {
  machine "$1"
  cp "certificates/broker-$1.example.pem" "$WORK/machine-$1/etc/broker.pem"
  cp "certificates/broker-$1.example.key" "$WORK/machine-$1/etc/broker.key"
  cp certificates/ca.pem "$WORK/machine-$1/etc/"
}

# configure N: prepares machine N as "Set up three brokers" says.
configure() {
  tidewater cert "broker-$1.example"
  certify "$1"
  block 'node-id: 1' docs/operations/three-brokers.md | settings "$1" >"$WORK/machine-$1/etc/tidewater.yaml"
}

# start N...: starts the brokers of these machines, and does not wait.
start() {
  local n
  for n in "$@"; do
    background "broker-$n" become "$n" tidewater broker --config /etc/tidewater/tidewater.yaml
    brokers[n]=$!
  done
}

# joined N...: waits until the brokers of these machines are ready.
joined() {
  local n
  for n in "$@"; do eventually on "$n" curl -sf http://127.0.0.1:9644/health/ready; done
}

# cluster: starts three brokers with $bucket.
cluster() {
  aws
  local n
  for n in 1 2 3; do configure $n; done
  start 1 2 3
  joined 1 2 3
}

# grow N...: starts brokers with empty directories on these machines, which join the broker with the rpc-addr broker-1.example.
grow() {
  local n
  for n in "$@"; do
    machine "$n"
    background "broker-$n" become "$n" tidewater broker --data-dir /var/lib/tidewater --bucket "$bucket" --node-id "$n" \
      --kafka-addr "broker-$n.example:9092" --rpc-addr "broker-$n.example" --seeds broker-1.example
  done
  joined "$@"
}

# replicated TOPIC: waits until partition 0 of the topic has three replicas.
replicated() { eventually prints "^$1 +0 +ok .*\[[0-9] [0-9] [0-9]\]" tidewater partition list "$1"; }

# healthy: waits until every partition has all its replicas.
healthy() { eventually prints ' 0 under-replicated, 0 leaderless' tidewater cluster status; }

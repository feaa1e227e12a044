# Starts brokers for the scripts of this folder, which source it from the top of the tree.
# shellcheck shell=bash

# start_broker VARIABLE LOG PORTS ARGUMENT...: runs bin/tidewater in the background, with its output appended to LOG, and sets
# VARIABLE to its process id. It waits until each of the admin PORTS is ready, or without ports until LOG says so.
start_broker() {
  local variable=$1 log=$2 ports=$3 deadline=$((SECONDS + 300))
  shift 3
  bin/tidewater "$@" >>"$log" 2>&1 &
  printf -v "$variable" %s $!
  until is_ready "$log" "$ports"; do
    if ! kill -0 "${!variable}" 2>/dev/null || [ $SECONDS -ge $deadline ]; then
      echo "tidewater $1 did not become ready:"
      tail -n 40 "$log"
      exit 1
    fi
    sleep 0.1
  done
}

# is_ready LOG PORTS
is_ready() {
  local port
  [ -n "$2" ] || grep -qs 'is ready' "$1" || return 1
  for port in $2; do curl -sf -m 5 "http://127.0.0.1:$port/health/ready" >/dev/null || return 1; done
}

# start_dev LOG PORTS ARGUMENT...: start_broker for `tidewater dev`. It uses $work and the ports $kafka, $admin, $catalog and $s3,
# and sets $pid.
# shellcheck disable=SC2154
start_dev() {
  start_broker pid "$1" "$2" dev --data-dir "$work/data" --kafka-addr "127.0.0.1:$kafka" --admin-addr "127.0.0.1:$admin" \
    --catalog-addr "127.0.0.1:$catalog" --s3-addr "127.0.0.1:$s3" "${@:3}"
}

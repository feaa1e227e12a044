#: run-by migrate-test
#: needs kafka
cluster
tidewater topic create orders -p 1
prints 'Cluster ID: ' inline 'kafka-cluster.sh cluster-id' "${kafka[@]}"
prints LeaderId inline 'kafka-metadata-quorum.sh --bootstrap-server BROKER describe --status' BROKER=127.0.0.1:9092
inline 'kafka-configs.sh --entity-type brokers' "${kafka[@]}" --entity-default --alter --add-config log.retention.ms=7200000
echo '{"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[2,3]}]}' >plan.json
inline 'kafka-reassign-partitions.sh --throttle' 50000000 "${kafka[@]}" --reassignment-json-file plan.json --execute
eventually prints '^orders +0 +ok .*\[2 3\]' tidewater partition list orders
crash "${brokers[3]}"
eventually prints '^orders ' tidewater partition list --leaderless
inline 'kafka-leader-election.sh --election-type unclean' "${kafka[@]}" --topic orders --partition 0 >election 2>&1 && false
prints EligibleLeadersNotAvailable cat election

// Package admin is the admin address of a broker: health, metrics, profiles, and the cluster as
// JSON for 'tidewater cluster' and 'tidewater partition' (docs/operations/brokers.md).
//
//	request ─► /health/, /metrics                     open to everyone who reaches the address
//	      └──► token ─► /debug/pprof/, /debug/log, /debug/settings
//	                └─► /v1/  Cluster ─► Status, Partitions     what this broker knows
//	                              └────► the controller         changes, on whichever broker it is
//
// What is wrong in the cluster comes from Problems. Each part of the broker reports its own
// problems (a Source). The broker that answers a status asks the other brokers for theirs, and a
// metric counts them for alerts.
//
// To add a metric, add it to the Metrics function of the package that counts it. Those of the
// journal, Raft, segments and data directories are in broker/replicas/metrics.go, those of the
// Kafka protocol and of the state of the cluster in metrics.go. To add a kind of problem, add its
// constant in problems.go and its Source to the Problems of a Part in package server.
//
// There are no goroutines but those of net/http. The address opens before the broker has found its
// cluster: Config.Cluster returns nil until then.
package admin

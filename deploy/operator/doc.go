// Command operator runs Tidewater clusters on Kubernetes, in its own namespace. It is a module of
// its own, so that the broker does not depend on Kubernetes' libraries.
//
//	Cluster             ▸ clusters ▸ the Helm chart ▸ StatefulSet, Services, ConfigMap
//	                               ▸ admin API: maintenance, decommission ▸ deletes one pod
//	Topic, User, Schema ▸ contents ▸ Kafka API, admin API, schema registry
//
// All controllers work on one cluster in each pass, and keep nothing in memory between passes. A
// pass reads from the API server and not from a cache, because an old list of pods could cause a
// second restart. What must outlive a Cluster resource is in two ConfigMaps without an owner:
// NAME-state (state.go) and NAME-users (user.go). The operator writes there before it acts, so it
// may be killed at any time.
//
// A new template of the pods goes to one broker first (canary_rollout.go).
//
// docs/decisions/0050-kubernetes.md has the reasons.
package main

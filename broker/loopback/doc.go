// Package loopback is the Kafka client inside the process. It reaches the brokers of its cluster
// without the listeners for clients, so a feature needs no password, certificate or advertised
// address.
//
//	transforms, dead letters ▸ Client ▸ Caller ▸┐
//	HTTP proxy ▸ Client ▸ the proxy's limits ──▸┼ Relay ▸ Server.AnswerRelayed        this broker
//	console ▸ kgo.Client ▸ pipe ───────────────▸┘      └▸ rpc ▸ Server.AnswerRelayed  another one
//
// Client has the one implementation of the requests to leaders (leader.go) and coordinators
// (coordinator.go), of error codes and of retries (client.go). Each feature supplies Client.Send
// with its own user and limits, and its own RetryPolicy. Only a Caller can use what is reserved for
// transforms.
//
// Each request carries the principal, the groups and the address of its user, and the broker that
// answers checks the ACLs. Brokers trust each other with that, as they do with Raft messages.
//
// A Client starts no goroutine. Each connection of the console has one, which ends when its client
// is closed. limits.go bounds the requests in progress, and the memory for their answers. Nothing
// is stored.
package loopback

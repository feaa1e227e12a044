// Package connect is a client of the REST API of Kafka Connect, for the console. It also decides
// which values of a connector are secrets. docs/decisions/0033-kafka-connect.md has the reasons.
//
//	page ▸ Client ▸ limits ▸ keys file ▸ the first worker that accepts a connection
//	     ◂ Config ◂ the connector's properties, and the types that its plugins declare
//
// Invariants:
//   - A worker is not trusted. The time, size and number of requests are bounded, and redirects are
//     not followed. Callers must escape all text from a worker.
//   - The secrets of a stored connector do not leave this package, except to a worker. A Config
//     returns its properties with Hidden in their place.
//   - Errors contain neither the client's password nor a secret that a Config knows.
//
// The package checks no ACLs. It keeps no connection and no goroutine between requests.
package connect

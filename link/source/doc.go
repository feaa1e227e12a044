// Package source connects a link to its source cluster and to that cluster's schema registry.
// All traffic of links goes through it, because the source is not trusted:
//
//   - A login goes only to the addresses that its entry in link-keys-file names, whichever brokers
//     the source advertises. No HTTP request follows a redirect.
//   - Each response is bounded and weighed before it is decoded (conn.go).
//   - A client cannot send a request that changes the source, unless it was opened with
//     Config.Writes.
//
// The package stores nothing. It reads link-keys-file for each new connection, so a new secret or
// certificate needs no restart. The only goroutines are those of franz-go, and Close stops them.
package source

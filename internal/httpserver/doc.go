// Package httpserver runs a broker's HTTP servers: the admin address, the schema registry and the
// Iceberg catalog. internal/limit/connlimit shares the connections, so greedy clients cannot keep
// others out.
//
//	accept ── connlimit: an older connection may have to go ──► TLS ──► net/http ──► handler ── LoggedIn
//
// A handler that checks logins calls LoggedIn, which counts the connection toward the user's share.
//
// Run is the server's loop; the goroutines of connections are those of net/http. Each request has
// a further one. meteredConn counts the memory of headers; its lock comes before that of
// fair.Limit.
package httpserver

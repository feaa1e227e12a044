// Package testclient has the clients with which tests use a running broker: for Kafka, the console,
// the HTTP proxy, the schema registry and the admin API. A client needs only an address.
//
// The tests in server and in test/integration share it. So it must not import package server.
package testclient

// Package integration tests a whole broker through its ports. Package tidewatertest starts the
// broker, and package testclient has the clients. A test that needs a broker's private fields, such
// as a faulty disk, is in package server.
//
// Each test package links the whole broker, which takes seconds. So all areas share this package,
// and a file's name begins with its area.
package integration

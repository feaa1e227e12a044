// Command compat runs what others wrote against Kafka: the test suites that
// clients carry, and a script for each client that carries none, which uses
// each of its public features. Every suite runs against a Tidewater of one
// node, one of three, and Apache Kafka as the reference, each started fresh for
// it; a table shows the three side by side, and below it every test that the
// reference passes and Tidewater does not.
//
// Suites come from their package registries when they are run, into a directory
// outside the repository. A suite says of each of its tests what `go test -v`
// would say, which is all that is read of it.
//
// All traffic stays on loopback. The ports are chosen freely, except for Sarama's suite, which
// requires its brokers at 29091 and up.
package main

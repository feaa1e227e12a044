// Package tidewatertest starts Tidewater inside a Go test: one broker or a cluster, with a bucket,
// an Iceberg catalog, a schema registry and an HTTP proxy. It is Tidewater's only supported Go API.
//
//	func TestMain(m *testing.M) {
//		tidewatertest.Main()
//		m.Run()
//	}
//
//	func TestOrders(t *testing.T) {
//		cluster := tidewatertest.Start(t)
//		// Connect any Kafka client to cluster.KafkaAddrs().
//	}
//
// The brokers are real, and run in the test's process. Each cluster has its own ports on 127.0.0.1
// and its own temporary folders, so tests can run in parallel. Everything is stopped and removed
// when the test ends. A test that fails shows the end of each broker's log.
package tidewatertest

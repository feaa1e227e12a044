// Package generator generates the load for the comparison with Apache Kafka. It runs as a separate
// process that produces, consumes or both with franz-go, and reports its measurements and its own
// CPU use. Every broker under test gets the same load.
//
//	bench ▸ Spec (JSON, stdin) ▸ generator process ▸ Result (JSON, stdout) ▸ bench
//
// There are three kinds of load:
//
//   - produce: sends 1 KiB records as fast as the broker acks them. It fills a batch for one
//     partition and then moves to the next, like Kafka's default partitioner.
//   - latency: an open loop. Record n is due n/rate after the start, even if the broker is slow,
//     and its latency counts from that time. A stall therefore affects every record that was due
//     during it. A consumer in the same process must read each acked record exactly once.
//   - fetch: reads a topic with plain Fetch requests and parses only the batch headers, so that it
//     measures the broker and not a consumer's decoding.
//
// Producers are idempotent, with acks=all and five requests in flight. These are the defaults of
// franz-go and Kafka. Values are slices of pseudo-random bytes with a fixed seed.
//
// Run waits for the goroutines that it starts. The package stores nothing.
package generator

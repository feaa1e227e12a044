// Package coldread reads from the bucket in the background for one client connection. So a Fetch
// waits for many partitions at once, and a read that misses one answer serves the next.
//
//	Fetch ─ Log.Read(SkipBucket) ─ cold ─► Reader.Read ─ ready ─► answer ─► Served
//	                                         │ no read yet                    │ the next offset
//	                                         ▼                                ▼
//	                                       Start ─► Log.Read(WholeChunks) ◄─ Start
//
// Invariants:
//   - The log checks each request first: leader, epoch and offset. A result is used only for the
//     same log, leader epoch and isolation level.
//   - A partition has at most one read. Partitions start in the order of their ids, round robin.
//   - A read reserves memory of a fair.Limit from its start until its result is dropped. That also
//     bounds the goroutines and the requests to the bucket.
//   - A read reserves a large chunk before it loads it.
//   - At most one read of a connection waits for memory. Further reads start only within an equal
//     part of half of the limit.
//   - A result that the client does not fetch is dropped, and soon if other clients wait.
//
// Each read has a goroutine, for which Close waits. Only the lock of the fair.Limit and that of a
// result's Release are taken under Reader.mu. Nothing here has to survive a crash.
package coldread

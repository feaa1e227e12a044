// Package remote reads partitions from the bucket: whole batches from an offset on, the offset for
// a time, and the newest batches of another cluster from its tail objects.
//
// tiering/manifest says which object has which records. broker/log/partition reads offsets here
// that are no longer on the local disk. A restore and package readreplica use this package, too.
//
//	Read(offset) -> manifest entry -> index -> block -> chunk -> batches
//	                                                    ^ memory, else disk, else a ranged GET
//
//	          continues                    load               Fill
//	reader -> stream -> hungry -> Do(Ahead) ---> memory ---> queue -> Do(Fill) -> disk
//
// A segment object is read in chunks of whole index blocks. If neither memory nor the disk cache
// has a chunk, the read requests it from the bucket and answers; the chunk is written to the disk
// afterwards. A read of at most a quarter of a chunk requests only such a quarter, so that many
// slow readers do not push each other's chunks out of the cache. From the disk cache, such a read
// takes single blocks.
//
// If a reader continues where its last read stopped, the cache reads ahead for it, in overlapping
// requests: up to twice the bytes that the reader has read so far, and at most 40 chunks. A reader
// that jumps to another offset counts as a new one. Chunks that were read ahead are dropped, and
// their requests cancelled, if the reader does not return within ten seconds or eight other readers
// came since.
//
// A reader that has read 64 chunks without a jump, and has no other reader behind it, is a scan.
// What is read ahead for a scan goes to the disk only when it is fetched for the second time.
//
// Do performs this work in the background. The owner of the cache calls Do after a call of Wake:
// the broker from a few goroutines, the simulation as a step. A cache without Wake has no
// background work. Then a read requests twice as many chunks each time its reader continues, and
// writes them to the disk before it returns.
//
// Chunks are read into buffers that are used again. The result of a read refers to these buffers
// without a copy, until its Release. A caller that never calls Release keeps valid batches, and
// only costs the cache a new buffer.
//
// Invariants:
//   - A buffer is used again only when memory has dropped its chunks, the disk cache has written
//     them, and all reads that returned them were released.
//   - All returned bytes were checked against the checksum of their block, whether they came from
//     the bucket or from the cache.
//   - The cache never exceeds its budget on disk: it reserves space before it writes. Memory has a
//     budget, too. A chunk counts from the moment when it is requested until it was read. Its
//     buffer may be a quarter larger, and spare buffers take at most a quarter of the budget more.
//     After ResizeMemory, running fetches and writes can exceed the new budget until they end.
//   - The bytes that are being fetched are limited over all partitions of a cache, and the requests
//     that read ahead by the number of callers of Do.
//   - Errors of the disk, or of reading ahead, are not reported. The reader reads from the bucket
//     itself, and nothing is read ahead for it until a read succeeds.
//   - If the bucket does not answer, the error is logio.ErrStorage. The client tries again, and
//     nothing else is affected.
//
// The package starts no goroutine. Partition and Cache are safe for concurrent use. No mutex is
// held during a call to disk or bucket, and only that of the spare buffers is taken under another.
// A read waits for the request of another read if that one fetches its chunk. A read that fetches
// waits only for the bucket.
// Nothing here has to survive a crash: Open empties the cache.
package remote

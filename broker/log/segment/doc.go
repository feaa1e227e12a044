// Package segment stores the committed entries of one partition in files of its own. These files
// are the hot tier of the log.
//
// Entries arrive after the commit: partition passes them on in large pieces, and each piece becomes
// one chunk of the active segment. After Sync has returned, the journal and the memory of the group
// no longer need these entries. Reads of records that are not in memory, the archive, and the
// recovery of producer state use the segments.
//
//	| header block | chunk ......... pad | chunk .. pad | chunk ...
//	               ^ block    chunk = header, other entries, whole batches
//
// A large batch may stay in a shared file of the journal. The chunk then has a reference to it
// (reference.go).
//
// Invariants:
//   - Segments have only committed entries, so they are never truncated. The only exception is a
//     torn last chunk, which recovery discards: it was never synced, and nothing relied on it.
//   - A block that was written and synced is never written again.
//   - Entries are contiguous by Index, and batches by Offset, across chunks and files.
//   - Every chunk records which bytes of its file were durable when it was written. Damage below
//     that point is corruption. It is reported with file, position, the expected and the actual
//     value. Damage above that point is a torn end.
//   - At a start, some chunks may be in the file although neither a later chunk nor the mark says
//     that they are durable. The first Sync writes them again, with the bytes that were checked
//     (write_again.go).
//   - Every read checks what it reads, and Damaged reports the damage that was found. A damaged
//     segment is rebuilt in a file of the next generation (Rebuild, Use), which replaces the old
//     one as soon as its index exists. Compaction does the same (Rewrite, Use). A compacted segment
//     consists of pieces, which cover all entries and offsets without a gap (compacted_range.go).
//   - An index file is a cache. It is written when a segment is sealed, and built again from the
//     segment if it is missing or damaged.
//
// The package starts no goroutine. One caller at a time may call Append, Sync, Roll, RemoveBefore,
// Close and Remove. Read, Find, Scan, Entries, Segments and End may run at the same time as these
// and as each other. Log.mu guards the state that they share, and is never held during a disk call.
// A Cache is shared by many logs. It limits the open files and the indexes of sealed segments, so
// that an idle log costs a few kilobytes. Its mutex is never taken while another one is held.
//
// What survives a crash: everything up to the last Sync that returned nil.
// The formats are in docs/formats/segment.md.
package segment

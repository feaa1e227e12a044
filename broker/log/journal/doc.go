// Package journal makes Raft's state durable before a broker acknowledges anything. The entries,
// hard states, ConfStates and marks of all Raft groups on a disk go to one append-only journal. One
// flush makes everything durable that waits (group commit).
//
//	multiraft ▸ Append Append Append … Flush ▸ [block-aligned write, fdatasync] ▸ answered
//	                                   Open  ◂ replay
//
// The journal is a chain of files that were filled with zeros and are reused again and again. Each
// use of a file has a number, which is part of every record's checksum. So records of an earlier
// use are never valid. A mark in a Write says that the entries up to it are in synced segments.
// That is what frees space:
//
//	free ▸ active ▸ live (has needed entries) ▸ live (has only states) ▸ states written again ▸ free
//
// Entries that stay uncommitted for long are written again to the active file (Relocate).
// A file with many large entries is not reused: segments refer to these entries, and package shared
// keeps the file (shared_file_writer.go).
//
// # Invariants
//
//   - Flush returns nil only when everything that was appended before is on stable storage. The
//     next flush begins after the last one ended.
//   - A flush begins on a new block. A block with flushed bytes is not written again with other
//     bytes before its whole file is free.
//   - A file is free only when all its entries are at or below their group's durable mark, and the
//     newest hard state, ConfState and mark of every group are durable in a younger file, together
//     with a note that says so.
//   - In replay, the first bad record is a torn write, unless a valid record of the same use, or a
//     younger file, shows that it was durable. Then it is corruption. Open fails and reports the
//     file, the position, what was read and what was expected.
//   - After a failed write or sync the journal is dead. Nobody knows what is on the disk, so every
//     later call returns ErrDead. The next Open writes again whatever may not have been synced,
//     with the same bytes: what it can read may only be in a cache (write_again.go).
//
// If a torn write left anything after the last good record, the journal does not continue in the
// same file. It continues in another one, whose header says where the last one ends. Otherwise
// records of the torn write could appear again after later ones.
//
// The package starts no goroutine and takes no lock. A Journal belongs to one caller: multiraft's
// journal loop, or the simulation. Flushed writes survive a crash at any point. Of writes that were
// appended and not flushed, a prefix survives, in order, or nothing. Format:
// docs/formats/journal.md.
package journal

// Package fetcher copies the records of a link's source into the mirror partitions that this broker
// leads, at the same offsets.
//
//	Fetcher ─ linkFetcher ─ brokerLoop ─ Copy:   Fetch ▸ convert ▸ Partition.Append
//	          per link      per broker   per partition
//	                        of the source
//
// The log is the only checkpoint: its end is the next offset to fetch, and its last batch has the
// source's leader epoch. A Copy lasts for one leader on each side, and one state of the topic. It
// ends at its first error, and the next one starts from the log. The log refuses the late appends
// of an old one (partition/mirror.go).
//
// Copy and convert have no goroutine and no clock, so the simulation runs them. Each link has one
// goroutine that opens copies, one that moves log starts, and one for each brokerLoop. No lock is
// held during a call to the source or to a log.
package fetcher

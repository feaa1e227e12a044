// Package translate turns stable record batches of a topic's partitions into
// Parquet data files in the bucket, ready for a table commit.
//
//	Source (partition) --Read--> batches --record.Reader--> mode.Rows --row group--> file --> objstore
//	                                                       '-- does not fit --> dead-letter file
//
// One round takes offset ranges of several partitions of one table and makes
// one data file for all of them (per table partition, and a further one when
// the size target is reached), and one dead-letter file if needed. Rows of a
// Kafka partition stand in a file in the order of their offsets.
//
// The topic's mode (package iceberg/mode) makes the rows. If values bring columns, a range ends
// before the first value for which the table lacks some, and the Result says which: the table must
// get them before a file has them.
//
// Invariants: a range is translated from its first offset without a hole up to
// the end that the Result states; control records and records of aborted
// transactions are in no file; a batch that does not decode stops the round. A
// file is whole in the bucket before Translate returns it. What was written
// before an error or a crash is an orphan: names are never used again.
//
// MergeFiles copies the rows of several data files into one, for tables that have many small ones.
//
// A file's column chunks have a dictionary where that is smaller, and zstd where a sample shows
// that it pays (chunkWriter). Engines read them as any other Parquet file.
//
// Translate runs in its caller's goroutine and keeps no state between rounds. All translators share
// buffers for columns, pages and files. A round works in small steps, between which the caller may
// pause it (Config.Step). Memory is bounded by RowGroupBytes and FileBytes for the table, and as
// much again for dead letters. A batch that unpacks to more than largeBytes takes several times
// that, so only one round at a time works on such a batch (Config.Large). A merge holds about six
// times RowGroupBytes.
package translate

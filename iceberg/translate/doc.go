// Package translate turns stable record batches of a topic's partitions into
// Parquet data files in the bucket, ready for a table commit.
//
//	Source (partition) --Read--> batches --record.Reader--> mode.Rows --row group--> file --> objstore
//	                                                       '-- does not fit --> dead-letter file
//
// One round translates offset ranges of several partitions of one table. It writes one data file
// per table partition, and starts another when a file reaches the target size. It writes
// dead-letter files if needed. Within a file, the rows of a Kafka partition are in offset order.
//
// The topic's mode (package iceberg/mode) converts records to rows. If the mode derives columns
// from values, a range ends before the first value that needs a column that the table lacks.
// Result.Wanted lists the types of such values: the caller must add the columns to the table before
// a file can contain them.
//
// Invariants: a range is translated without gaps from its first offset to the end that the Result
// reports. No file contains control records or records of aborted transactions. A batch with a
// wrong checksum stops the round. A file is completely uploaded, or in the tablefs.Batch of the
// context, before Translate returns it. Files written before an error or a crash are orphans: their
// names are never reused.
//
// MergeFiles copies the rows of several data files into one, for tables that have many small ones.
// It leaves out deleted rows, and keeps the ids that rows have from format version 3 on.
//
// A column chunk uses a dictionary if that makes it smaller, and zstd unless a sample compresses
// badly (chunkWriter). Engines read the files like any other Parquet file.
//
// Translate runs in its caller's goroutine and keeps no state between rounds. All translators share
// buffers for columns, pages and files. A broker runs rounds, replays and merges in other
// processes (package worker). Memory is bounded by RowGroupBytes and FileBytes for the table, and
// as much again for dead letters. A batch that unpacks to more than largeBytes takes several times
// that, so batches and rewrites reserve their memory first (memory.go). A merge holds about six
// times RowGroupBytes, and twice that if it drops deleted rows of a large file.
package translate

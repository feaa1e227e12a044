// Package datadir reads and writes what belongs to a broker's data directories as a whole: the
// identity (which cluster, which broker, which disk), the locks, and how far each journal had come.
// The journal, the segments and the controller's state in them belong to other packages.
//
//	data directory/
//	  LOCK           one process at a time
//	  identity.json  written last when a directory is created: without it the directory is empty
//	  journal.json   how far the journal had come, next to it, so that an old copy is detected
//	  journal/       broker/log/journal
//	  controller/    broker/cluster
//	  partitions/    broker/log/partition
//
// The running broker and the commands on a stopped one (recovery/offline) both begin with Lock.
// There are no goroutines. Every file is replaced as a whole: after a crash the old or the new one
// is there. The format is in docs/formats/data-directory.md.
package datadir

const (
	// JournalDir has the journal, and ControllerDir the checkpoints of the controller's state.
	JournalDir    = "journal"
	ControllerDir = "controller"
	// PartitionsDir has one folder per partition.
	PartitionsDir = "partitions"
	// ArrivalsDir has a small file for each replica that moves into this directory from another one
	// of the broker.
	ArrivalsDir = "arriving"
	// CheckedFile says which local segments the bucket had at the last check.
	CheckedFile = "checked.json"
	// WritersFile says which users have written to each partition through this broker.
	WritersFile = "writers.json"
	// FoldersFile has the folders of the catalog's tables at their last reading.
	FoldersFile = "folders.gob"
	// BehindFile says since when the bucket lacks records, while that is a problem.
	BehindFile = "behind.json"
	// CacheDir has chunks of objects in the bucket. Each start empties it.
	CacheDir = "cache"
	// KeysDir has the key indexes of tables. Each start empties it.
	KeysDir = "keys"
	// SpoolDir has what a read replica's memory has no room for. Each start empties it.
	SpoolDir = "spool"
	// RehearsalDir has what a rehearsed restore would have written to the bucket.
	RehearsalDir = "rehearsal"
	// CopyingDir has the temporary files of restores, also those of single topics.
	CopyingDir = "copying"
	// TransformsDir has the compiled code of transforms. It is a cache.
	TransformsDir = "transforms"
)

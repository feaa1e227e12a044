package journal

import (
	"errors"
	"fmt"
	"log/slog"

	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
)

// Defaults and limits of Config.
const (
	FileBytesDefault    = 64 << 20
	FirstBytesDefault   = 4 << 20
	LiveBytesMaxDefault = 2 << 30
	// LargeBytesDefault includes the batches of a producer with batch.size=65536. Smaller batches would
	// waste too much of their last block, and a reader would need too many reads for them.
	LargeBytesDefault = 48 << 10

	// fileBytesMin has space for the header, a note and one small record.
	fileBytesMin = 16 << 10
	// MarkBytesMax limits Mark.Data, because marks are kept in memory and are written again when a file
	// is reused.
	MarkBytesMax = 64 << 10
)

// Config configures a journal.
type Config struct {
	FS  disk.FS
	Dir string // in FS; created if missing

	// ClusterID and Incarnation are in the header of every file. Open refuses the files of another
	// cluster.
	ClusterID   [16]byte
	Incarnation uint64

	// FileBytes is the size of a journal file, a multiple of 4 KiB. The largest entry must fit. 0 is
	// FileBytesDefault.
	FileBytes int64
	// FirstBytes is the size of the first file in an empty directory. Later files double in size up to
	// FileBytes, so that the first start does not wait for a large file to be filled with zeros. 0 is
	// FirstBytesDefault, at most FileBytes.
	FirstBytes int64
	// LeaveBytes is the free space that spare files and files for client data leave on the disk.
	LeaveBytes int64
	// LiveBytesMax limits how many bytes replay has to read. At this limit Full returns true. At one
	// and a half times the limit Append refuses entries with ErrFull. 0 is LiveBytesMaxDefault.
	LiveBytesMax int64

	// Shared keeps the shared files (shared_file_writer.go). It must be new, and for the same FS and
	// Dir. With nil the journal begins no shared file.
	Shared *shared.Store
	// LargeBytes is the size from which the data of an entry can stay in a shared file. 0 is
	// LargeBytesDefault.
	LargeBytes int64

	// EndMin is the highest known value of End for this directory. A journal that ends earlier, or is
	// empty, is refused with ErrOlder and not changed. 0: unknown.
	EndMin int64

	// Salt returns a random number for each use of a file. Without it, a client could send record
	// values that look like journal records. nil uses none.
	Salt func() uint64

	Log *slog.Logger // nil is slog.Default

	// Beside runs fn in the background and returns a function that waits for it. Open then reads the
	// next data while it checks the last. nil reads one piece after another.
	Beside func(fn func()) (wait func())

	// Fault plants errors, for tests which prove that their checks find them.
	Fault Fault
}

// Fault switches off safety rules. Only the zero value is safe for data.
type Fault struct {
	// AckBeforeFlush makes Flush return before the bytes are synced.
	AckBeforeFlush bool
	// KeepHardStates reuses a file although it contains the newest hard state of a group. Votes are
	// lost then.
	KeepHardStates bool
	// RetrySync repeats a failed sync, and continues if that succeeds.
	RetrySync bool
	// ReuseShared overwrites a shared file like an ordinary one, although segments refer to it.
	ReuseShared bool
}

// Validate sets defaults and returns all errors of the configuration at once.
func (c *Config) Validate() error {
	if c.FileBytes == 0 {
		c.FileBytes = FileBytesDefault
	}
	if c.FirstBytes == 0 {
		c.FirstBytes = min(FirstBytesDefault, c.FileBytes)
	}
	if c.LiveBytesMax == 0 {
		c.LiveBytesMax = max(LiveBytesMaxDefault, 4*c.FileBytes)
	}
	if c.LargeBytes == 0 {
		c.LargeBytes = LargeBytesDefault
	}
	if c.Shared == nil {
		c.Shared = shared.NewStore(c.FS, c.Dir)
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
	var faults []error
	if c.FS == nil {
		faults = append(faults, errors.New("no FS"))
	}
	if c.Dir == "" {
		faults = append(faults, errors.New("no Dir"))
	}
	for _, size := range []struct {
		name  string
		bytes int64
	}{{"FileBytes", c.FileBytes}, {"FirstBytes", c.FirstBytes}} {
		if size.bytes < fileBytesMin || size.bytes > 1<<32 || size.bytes%disk.BlockBytes != 0 {
			faults = append(faults, fmt.Errorf("%s %d: want a multiple of %d from %d to %d",
				size.name, size.bytes, disk.BlockBytes, fileBytesMin, int64(1)<<32))
		}
	}
	if c.FirstBytes > c.FileBytes {
		faults = append(faults, fmt.Errorf("file sizes: FirstBytes %d is more than FileBytes %d", c.FirstBytes, c.FileBytes))
	}
	if c.LiveBytesMax < 2*c.FileBytes {
		faults = append(faults, fmt.Errorf("cap: LiveBytesMax %d is less than two files of %d", c.LiveBytesMax, c.FileBytes))
	}
	if len(faults) > 0 {
		return fmt.Errorf("journal configuration: %w", errors.Join(faults...))
	}
	return nil
}

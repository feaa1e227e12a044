package cluster

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Sizes of the store. The controller's state is small, and an idle broker should use little memory.
// One memory table of 1 MiB has the changes of several thousand topics.
const (
	storeMemTableBytes = 1 << 20
	storeCacheBytes    = 1 << 20
	storeOpenFilesMax  = 64
)

// storePebbleFormat is the format of Pebble's files. Pebble upgrades a store to it when it opens
// one, and cannot undo that. With pebble.FormatNewest, an update of the library could therefore
// keep a broker from going back to the previous build.
const storePebbleFormat = pebble.FormatValueSeparation

// storeFormat is the value of the key formatKey; docs/formats/controller.md.
const (
	formatKey   = "\x00format"
	stagedKey   = "\x00staged"           // a metadata snapshot that will replace the state
	storeFormat = "TWCS\x00\x01\x00\x01" // magic, version, oldest reader's version
)

// store is the controller's state on disk: the entities by key, and the Index of the state under
// the meta key.
type store struct {
	db    *pebble.DB
	cache *pebble.Cache
	usage func() (vfs.DiskUsage, error)
	ran   bool // it had applied entries when it was opened
}

// openStore opens or creates the store in dir, and loads its state. fs is as in Config.
func openStore(fs vfs.FS, dir string, log *slog.Logger) (*store, *state, error) {
	if fs == nil {
		fs = privateFS{vfs.Default}
	}
	if err := fs.MkdirAll(dir, privateDirMode); err != nil {
		return nil, nil, fmt.Errorf("create controller store %s: %w", dir, err)
	}
	cache := pebble.NewCache(storeCacheBytes)
	db, err := pebble.Open(dir, &pebble.Options{
		FS: fs, Cache: cache, MaxOpenFiles: storeOpenFilesMax,
		MemTableSize: storeMemTableBytes, MemTableStopWritesThreshold: 4,
		FormatMajorVersion: storePebbleFormat,
		Logger:             storeLogger{log},
	})
	if err != nil {
		cache.Unref()
		return nil, nil, fmt.Errorf("open controller store %s: %w", dir, err)
	}
	s := &store{db: db, cache: cache, usage: func() (vfs.DiskUsage, error) { return fs.GetDiskUsage(dir) }}
	state, err := s.read()
	if err != nil {
		_ = s.close() // return the first error
		return nil, nil, fmt.Errorf("read controller store %s: %w", dir, err)
	}
	return s, state, nil
}

// fits returns an error if this build does not support the feature level of the store. It runs
// before anything is read that the build may not know.
func (s *store) fits() error {
	value, done, err := s.db.Get([]byte{metaValue.letter})
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	v := emptyView()
	err = v.load(metaValue.storedKey(), value)
	if err == nil {
		err = v.works()
	}
	return errors.Join(err, done.Close())
}

func (s *store) read() (*state, error) {
	if err := s.fits(); err != nil {
		return nil, err
	}
	it, err := s.db.NewIter(nil)
	if err != nil {
		return nil, err
	}
	defer it.Close()
	v, format := emptyView(), ""
	var staged *View
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.ValueAndErr()
		if err != nil {
			return nil, err
		}
		if key := string(it.Key()); key == formatKey {
			format = string(value)
		} else if key == stagedKey {
			if staged, err = DecodeView(value); err != nil {
				return nil, err
			}
		} else if err := v.load(key, value); err != nil {
			return nil, err
		}
	}
	if err := it.Error(); err != nil {
		return nil, err
	}
	switch {
	case format == storeFormat:
	case format == "" && v.applied == 0:
		if err := s.db.Set([]byte(formatKey), []byte(storeFormat), pebble.Sync); err != nil {
			return nil, err
		}
	default:
		return nil, fmt.Errorf("%w: format is %q, this build reads %q", ErrFormat, format, storeFormat)
	}
	s.ran = v.applied > 0
	if staged == nil {
		return stateOf(v), nil
	}
	// A staged snapshot is committed, whether or not Raft had accepted it before the crash. The state
	// skips the entries below it.
	if staged.applied > v.applied {
		v = *staged
	}
	if err := v.works(); err != nil {
		return nil, err
	}
	return stateOf(v), s.replace(&v)
}

// stage durably stores a metadata snapshot next to the state.
func (s *store) stage(snapshot []byte) error {
	// Pebble ends the process if its log finds no space. It logs the snapshot here and in replace, and
	// flushes it between them. A small one fits in the reserve of a full disk.
	const copies, smallBytes = 3, 2 << 20
	if need := copies * uint64(len(snapshot)); len(snapshot) > smallBytes {
		if disk, err := s.usage(); err == nil && disk.AvailBytes < need {
			return fmt.Errorf("the cluster's metadata needs %d MiB, and the first data directory has %d MiB free: enlarge its disk",
				need>>20, disk.AvailBytes>>20)
		}
	}
	if err := s.db.Set([]byte(stagedKey), snapshot, pebble.Sync); err != nil {
		return fmt.Errorf("stage controller snapshot: %w", err)
	}
	return nil
}

// replace replaces everything by v, also a staged snapshot, in one step. Until sync, a crash may
// undo it. Then the staged snapshot still exists.
func (s *store) replace(v *View) error {
	b := s.db.NewBatch()
	defer b.Close()
	err := b.DeleteRange([]byte{0x01}, []byte{0xff}, nil)
	for _, k := range v.keys() {
		if err == nil {
			err = b.Set([]byte(k), v.stored(k), nil)
		}
	}
	if err == nil {
		err = b.Delete([]byte(stagedKey), nil)
	}
	if err == nil {
		err = b.Commit(pebble.NoSync)
	}
	if err != nil {
		return fmt.Errorf("replace controller store: %w", err)
	}
	return nil
}

// write stores the changes in one step. Until sync, a crash may undo it.
func (s *store) write(changes []Change) error {
	b := s.db.NewBatch()
	defer b.Close()
	for _, c := range changes {
		var err error
		if c.Value == nil {
			err = b.Delete([]byte(c.Key), nil)
		} else {
			err = b.Set([]byte(c.Key), c.Value, nil)
		}
		if err != nil {
			return fmt.Errorf("write controller store: %w", err)
		}
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		return fmt.Errorf("write controller store: %w", err)
	}
	return nil
}

// sync makes everything written so far durable.
func (s *store) sync() error {
	if err := s.db.LogData(nil, pebble.Sync); err != nil {
		return fmt.Errorf("sync controller store: %w", err)
	}
	return nil
}

func (s *store) close() error {
	err := s.db.Close()
	s.cache.Unref()
	if err != nil {
		return fmt.Errorf("close controller store: %w", err)
	}
	return nil
}

// storeLogger drops the log lines of Pebble, except errors. After a fatal error the state of the
// store is unknown, so the process must stop.
type storeLogger struct{ log *slog.Logger }

func (storeLogger) Infof(string, ...any) {}

func (l storeLogger) Errorf(format string, args ...any) {
	l.log.Error("controller store failed", "error", fmt.Sprintf(format, args...))
}

func (l storeLogger) Fatalf(format string, args ...any) {
	panic("controller store: " + fmt.Sprintf(format, args...))
}

package server

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"tidewater/broker/cluster"
	"tidewater/broker/kafka"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// A rehearsal is a restore that leaves the bucket and the cluster it belongs to alone. What a
// restore writes to the bucket, the new incarnation included, goes to datadir.RehearsalDir. The
// data directory is marked for good (Identity.Rehearsal), so that its broker
//
//   - reaches the bucket through an objstore.Overlay, which cannot write to it,
//   - has no connections to other brokers, which could take it for one of theirs,
//   - writes no tables, and takes no records.
//
// Groups commit their offsets, which stay in the data directory.

// errRehearsal is why a rehearsal refuses something, and what to do.
var errRehearsal = errors.New("this broker runs on a rehearsed restore, which only serves reads: use the original cluster, " +
	"or if it is lost, run 'tidewater restore' without --rehearse on an empty data directory")

var errRehearsalTopics = fmt.Errorf("%w: %w", cluster.ErrPolicy, errRehearsal)

// readsOnly reports whether this broker takes no records and writes nothing to the bucket.
func (b *Broker) readsOnly() bool { return b.cfg.Replica || b.identity.Rehearsal }

// beginRehearsal takes the configuration's other brokers away: the file may be that of the cluster.
func (b *Broker) beginRehearsal() {
	if !b.identity.Rehearsal {
		return
	}
	b.cfg.RPCAddr, b.cfg.RPCAdvertised, b.cfg.Seeds = "", "", nil
	b.log.Warn("data directory is a rehearsed restore; the broker only serves reads and writes nothing to the bucket", "dir", b.cfg.DataDir)
}

// bucketStore is the bucket as this broker may use it.
func (b *Broker) bucketStore() (_ objstore.Store, err error) {
	if b.prices, err = b.cfg.Prices(); err != nil {
		return nil, err
	}
	if b.buckets, err = OpenBuckets(metered(b), b.log); err != nil {
		return nil, err
	}
	store := b.cfg.storeOf(b.buckets)
	if !b.identity.Rehearsal {
		return store, nil
	}
	return objstore.OpenOverlay(store, filepath.Join(b.cfg.DataDir, datadir.RehearsalDir))
}

// rehearsed is a partition of a rehearsal as clients see it.
type rehearsed struct{ kafka.Partition }

var errRehearsalRecords = fmt.Errorf("%w: %w", logio.ErrReadOnly, errRehearsal)

// Append implements kafka.Partition.
func (rehearsed) Append(r logio.AppendRequest) {
	r.Done(logio.AppendResult{Err: errRehearsalRecords, BaseOffset: -1, AppendTime: -1, LogStart: -1})
}

// Trim implements kafka.Partition.
func (rehearsed) Trim(context.Context, record.Offset) (record.Offset, error) {
	return -1, errRehearsalRecords
}

// Guard implements kafka.Partition.
func (rehearsed) Guard(int64, int16, int32) (uint64, bool, error) {
	return 0, false, errRehearsalRecords
}

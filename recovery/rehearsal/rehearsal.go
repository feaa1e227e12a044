// Package rehearsal has what a broker on a rehearsed restore refuses.
//
// A rehearsal is a restore that leaves the bucket and the cluster it belongs to alone. What a
// restore writes to the bucket, the new incarnation included, goes to datadir.RehearsalDir. The
// data directory is marked for good (Identity.Rehearsal), so that its broker
//
//   - reaches the bucket through an objstore.Overlay, which cannot write to it,
//   - has no connections to other brokers, which could take it for one of theirs,
//   - writes no tables, and takes no records.
//
// Groups commit their offsets, which stay in the data directory.
package rehearsal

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

// errRefused is why a rehearsal refuses something, and what to do.
var errRefused = errors.New("this broker runs on a rehearsed restore, which only serves reads: use the original cluster, " +
	"or if it is lost, run 'tidewater restore' without --rehearse on an empty data directory")

var (
	// ErrTopics is the answer to a change of topics.
	ErrTopics  = fmt.Errorf("%w: %w", cluster.ErrPolicy, errRefused)
	errRecords = fmt.Errorf("%w: %w", logio.ErrReadOnly, errRefused)
)

// Store returns the bucket as the broker on a data directory may use it.
func Store(bucket objstore.Store, dataDir string) (objstore.Store, error) {
	return objstore.OpenOverlay(bucket, filepath.Join(dataDir, datadir.RehearsalDir))
}

// Logs returns a function like find whose partitions refuse all changes.
func Logs(find func(record.PartitionID) (kafka.Partition, error)) func(record.PartitionID) (kafka.Partition, error) {
	return func(id record.PartitionID) (kafka.Partition, error) {
		p, err := find(id)
		if err != nil {
			return nil, err
		}
		return readOnly{p}, nil
	}
}

// readOnly is a partition of a rehearsal as clients see it.
type readOnly struct{ kafka.Partition }

// Append implements kafka.Partition.
func (readOnly) Append(r logio.AppendRequest) {
	r.Done(logio.AppendResult{Err: errRecords, BaseOffset: -1, AppendTime: -1, LogStart: -1})
}

// Trim implements kafka.Partition.
func (readOnly) Trim(context.Context, record.Offset) (record.Offset, error) {
	return -1, errRecords
}

// Guard implements kafka.Partition.
func (readOnly) Guard(int64, int16, int32) (uint64, bool, error) {
	return 0, false, errRecords
}

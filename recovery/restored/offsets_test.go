package restored

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/txn"
	"tidewater/broker/log/partition"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/restore"
)

// offsetsOf returns a log with commits of one key. Each is a producer, 0 for a plain commit, and an
// offset. A producer has one transaction, which is committed.
func offsetsOf(t *testing.T, commits [][2]int64) (*offsetsLog, *txn.RestoreResolver) {
	var batches []record.Batch
	var markers []logio.Marker
	key := kmsg.OffsetCommitKey{Version: 1, Group: "g", Topic: "in"}
	for _, c := range commits {
		var one record.Builder
		if c[0] > 0 {
			one = record.Builder{Transactional: true, Producer: &record.Producer{ID: c[0], Sequence: -1}}
		}
		one.Add(0, key.AppendTo(nil), (&kmsg.OffsetCommitValue{Version: 3, Offset: c[1]}).AppendTo(nil))
		b, err := one.Build(0)
		if batches = append(batches, b); err == nil && c[0] > 0 {
			markers = append(markers, logio.Marker{ProducerID: c[0], Commit: true, Began: 5})
			b, err = partition.EncodeMarker(markers[len(markers)-1], 6)
			batches = append(batches, b)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	o := &offsetsLog{p: &restore.Partition{}}
	if err := o.read(func(see func(record.Batch) error) (err error) {
		for i := 0; i < len(batches) && err == nil; i++ {
			err = see(batches[i])
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return o, txn.NewRestoreResolver(map[txn.TopicPartition]txn.Log{{}: {Markers: markers}}, 10)
}

// When the transaction of producer 1 is aborted, the group gets the offset from before it back.
func TestOffsetsOfAbortedTransactionsAreTakenBack(t *testing.T) {
	for _, c := range []struct {
		name      string
		commits   [][2]int64
		shortened bool
		want      string
	}{
		{"the marker is enough", [][2]int64{{2, 10}, {1, 20}}, false, "abort 1"},
		{"another producer continues after it", [][2]int64{{2, 10}, {1, 20}, {3, 30}}, false, "abort 1, abort 3"},
		{"the coordinator has copied its offset", [][2]int64{{0, 5}, {0, 10}, {1, 20}, {0, 20}}, true, "abort 1, write 10"},
		{"it was the first offset, and is copied", [][2]int64{{1, 20}, {0, 20}}, false, "abort 1, write -1"},
		{"the offset before the copy is gone", [][2]int64{{1, 20}, {0, 20}}, true, ""},
		{"a client has committed since", [][2]int64{{2, 10}, {1, 20}, {0, 20}, {0, 7}}, false, "abort 1"},
	} {
		o, past := offsetsOf(t, c.commits)
		if c.shortened {
			o.p.LogStart = 1
		}
		past.Abort(txn.Txn{ProducerID: 1, Began: 5})
		o.keepFinal(past)
		(&restorer{}).abortDependents(past, []*offsetsLog{o}, Metadata{}, nil)
		var got []string
		for producer := range int64(4) {
			if past.Aborts(txn.Txn{ProducerID: producer, Began: 5}) {
				got = append(got, fmt.Sprint("abort ", producer))
			}
		}
		batches, err := o.undo(past, 0)
		for _, b := range batches {
			var r record.Reader
			if r.Reset(b, 0) == nil && r.Next() {
				got = append(got, fmt.Sprint("write ", decodeCommit(r.Record()).offset))
			}
		}
		if text := strings.Join(got, ", "); text != c.want || err != nil {
			t.Errorf("%s: %q, want %q (%v)", c.name, text, c.want, err)
		}
	}
}

// An offset above aborted or lost records counts only if its transaction can have read them.
func TestOnlyRecentOffsetsPassALimit(t *testing.T) {
	limit := readLimit{aborted: 10, abortedSince: 50_000, lost: 20, lostSince: 40_000}
	for _, c := range []struct {
		offset           record.Offset
		written, created int64
		want             bool
	}{
		{offset: 10, written: 60_000},
		{offset: 11, written: 60_000, want: true},
		{offset: 11, written: 45_000},
		{offset: 21, written: 45_000, want: true},
		{offset: 21, written: 30_000},
		{offset: 21, written: 60_000, created: 70_000},
	} {
		if limit.created = c.created; limit.passedBy(&offsetCommit{offset: c.offset, written: c.written}) != c.want {
			t.Errorf("%+v: got the opposite", c)
		}
	}
}

// Each minute, a transaction writes to a topic and commits an offset far beyond its end. So each
// seems to have read the next one. Others may have read them, so only those near the loss may go.
func TestInventedOffsetsAbortNoOldTransactions(t *testing.T) {
	const minutes, minuteMs = 60, 60_000
	p := &restore.Partition{End: 2 * minutes, Until: minutes * minuteMs}
	spans, commits := map[record.Offset]*markerSpan{}, []*offsetCommit{}
	var markers []logio.Marker
	for i := range record.Offset(minutes) {
		e := &markerSpan{logio.Marker{ProducerID: 1, Commit: true, Began: int64(i+1) * minuteMs}, partition.Span{First: 2 * i, Last: 2*i + 1}}
		spans[e.Last], markers = e, append(markers, e.Marker)
		commits = append(commits, &offsetCommit{offset: 1 << 60, transactional: true, committed: true, txn: e.txn(), written: e.Began})
	}
	r := restorer{replayed: map[record.PartitionID]*partition.ReplayResult{{}: {}}, endings: map[record.PartitionID]map[record.Offset]*markerSpan{{}: spans}}
	past := txn.NewRestoreResolver(map[txn.TopicPartition]txn.Log{{}: {Markers: markers}}, p.Until)
	for r.abortDependents(past, []*offsetsLog{{keys: [][]*offsetCommit{commits}}}, Metadata{}, map[txn.TopicPartition]*restore.Partition{{}: p}) {
	}
	if got, want := len(r.aborted(p, past)), txn.SkewMs/minuteMs+1; got != want {
		t.Errorf("the restore aborts %d transactions, want %d", got, want)
	}
}

package restored

import (
	"reflect"
	"testing"

	"tidewater/broker/log/partition"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// The fork lists the records of aborted transactions, and not the plain records between them. It
// still does after a further restore.
func TestForkListsTheAbortedRecords(t *testing.T) {
	c := tornCluster(t)
	want := []manifest.AbortedRecords{{6: nil}, {4: {{Start: 4, End: 5}}}}
	for o := record.Offset(6); o < 24; o += 3 {
		want[0][6] = append(want[0][6], manifest.Span{Start: o, End: o + 1})
	}
	for _, writer := range []string{"first", "second"} {
		shared, err := restore.SharedLogs(t.Context(), c.Mem, restoreFrom(t, c, c.Mem, writer).Plan.Layout, 1)
		must(t, err)
		for n := range want {
			if got := shared[c.Dir(n).ID].Aborted; !reflect.DeepEqual(got, want[n]) {
				t.Errorf("after the %s restore, log %d has the aborted records %v, want %v", writer, n, got, want[n])
			}
		}
	}
}

// A restore may keep a transaction between two aborted ones of the same producer.
func TestKeptTransactionIsNotListed(t *testing.T) {
	var run abortedRun
	for i, commit := range []bool{false, true, false} {
		b := record.Builder{Transactional: true, Producer: &record.Producer{ID: 7}}
		b.Add(0, nil, nil)
		batch, err := b.Build(record.Offset(2 * i))
		must(t, err)
		marker, err := partition.EncodeMarker(logio.Marker{ProducerID: 7, Commit: commit}, 0)
		must(t, err)
		must(t, run.add(batch))
		must(t, run.add(marker))
	}
	if want := []manifest.Span{{Start: 0, End: 1}, {Start: 4, End: 5}}; !reflect.DeepEqual(run.spans, want) {
		t.Errorf("the list has %v, want %v", run.spans, want)
	}
}

package tables

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// A table is from before a restore of its cluster and two topic restores, and each of them has
// aborted a transaction. The copy gets all three lists of records, so it needs no log.
func TestOriginHasTheAbortedRecordsOfAllRestores(t *testing.T) {
	store, l := objstore.NewMem(time.Now), manifest.Layout{ClusterID: [16]byte{1}, Incarnation: 2}
	listed := func(at record.Offset) manifest.AbortedRecords {
		return manifest.AbortedRecords{at: {{Start: at, End: at + 1}}}
	}
	save := func(topic, from record.TopicID, at record.Offset) error {
		o := manifest.Origin{Cluster: manifest.ClusterName(l.ClusterID), Incarnation: 2, TopicID: from.String(),
			Logs: map[int32]manifest.OriginLog{0: {End: 9, Uncommitted: []record.Offset{at}, Aborted: listed(at)}}}
		return o.Save(t.Context(), store, l, topic)
	}
	first, second, third := record.TopicID{1}, record.TopicID{2}, record.TopicID{3}
	fork := restore.Fork{Source: 1, Partitions: []restore.ForkPartition{
		{TopicID: first.String(), End: 9, Open: map[int64]record.Offset{7: 1}, Aborted: listed(1)}}}
	if err := errors.Join(fork.Save(t.Context(), store, l), save(second, first, 3), save(third, second, 5)); err != nil {
		t.Fatal(err)
	}
	all := originReader{warehouse: &openedWarehouse{Warehouse: Warehouse{Store: store}}, layout: l}
	from, err := all.read(t.Context(), third)
	if err != nil {
		t.Fatal(err)
	}
	forks, err := all.forks(t.Context(), from, 1)
	want := map[record.Offset][]translate.Span{1: {{From: 1, To: 2}}, 3: {{From: 3, To: 4}}, 5: {{From: 5, To: 6}}}
	if err != nil || !reflect.DeepEqual(forks[0].Aborted, want) || len(forks[0].Uncommitted) != len(want) {
		t.Errorf("the fork is %+v: %v", forks[0], err)
	}
}

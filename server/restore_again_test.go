package server

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/record"
	"tidewater/recovery/offline"
	"tidewater/tiering/manifest"
)

// commitTo commits a transaction that writes a value to the first partition of topics.
func commitTo(t *testing.T, k *kgo.Client, value string, topics ...string) {
	t.Helper()
	err := k.BeginTransaction()
	for _, topic := range topics {
		err = errors.Join(err, k.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
	}
	if err = errors.Join(err, k.EndTransaction(t.Context(), kgo.TryCommit)); err != nil {
		t.Fatal(err)
	}
}

// loseAtOnce leaves in the bucket what a broker of a restored cluster leaves if it starts, and is
// lost before its first upload. Its clients may have read everything.
func loseAtOnce(old *node, r *offline.RestoreReport) {
	old.t.Helper()
	store, err := OpenStore(old.cfg)
	if err == nil {
		_, err = manifest.ClaimSeries(old.t.Context(), store, old.bucket.Layout().At(r.Incarnation), 1, 1, "lost")
	}
	if err != nil {
		old.t.Fatal(err)
	}
}

// wantRestoreKeeps restores the cluster, and checks that the restore aborts nothing and that
// readers of committed data get the values want from topic t.
func (w *world) wantRestoreKeeps(want string) *offline.RestoreReport {
	w.t.Helper()
	cfg, report := w.restore()
	n := openNode(w.t, cfg)
	n.epochOf("t", 0)
	if got := n.committedOf("t", 0); got != want || len(report.Aborted) > 0 {
		w.t.Errorf("readers of committed data get %q, want %q; the restore aborts %+v", got, want, report.Aborted)
	}
	return report
}

// A promote has all records of its source, also of transactions whose other topic was purged or
// deleted. Shows that a restore keeps them if the promoted cluster is lost soon afterwards.
func TestRestoreKeepsWhatAPromoteHadWhole(t *testing.T) {
	for _, uploads := range []bool{false, true} {
		t.Run(fmt.Sprint("uploads=", uploads), func(t *testing.T) { restoreAfterPromote(newWorld(t), uploads) })
	}
}

func restoreAfterPromote(w *world, uploads bool) {
	t := w.t
	source := openNode(t, w.config())
	others := []string{"purged", "deleted", "again"}
	for _, topic := range append(others, "t") {
		source.topic(topic, 1, tieredOnly)
	}
	source.untilMetadataHas("t")
	replica := openNode(t, w.replicaConfig())
	for _, topic := range others {
		k, _ := openClient(t, source.KafkaAddr(), kgo.TransactionalID(topic))
		commitTo(t, k, topic+" ", "t", topic)
		source.untilEnds(topic, 2)
	}
	_, err := source.admin.DeleteRecords(t.Context(), kadm.Offsets{"purged": {0: {Topic: "purged", At: 2}}})
	_, errTopics := source.admin.DeleteTopics(t.Context(), "deleted", "again")
	if err := errors.Join(err, errTopics); err != nil {
		t.Fatal(err)
	}
	source.topic("again", 1, tieredOnly)

	if uploads {
		promoted, _ := replica.promote(patient())
		promoted.untilInBucket()
		promoted.close()
	} else {
		if err := replica.tryPromote(patient()); err != nil {
			t.Fatal(err)
		}
		loseAtOnce(source, replica.Promotion.Status().Report.Restore)
	}
	if report := w.wantRestoreKeeps("purged deleted again "); len(report.Cut) > 0 {
		t.Errorf("the restore reports that transactions may lack records: %+v", report.Cut)
	}
}

// A restore keeps a transaction that lacks records, because the operator says so. Shows that a
// second restore does not abort it.
func TestSecondRestoreKeepsWhatTheFirstKept(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	id, late := old.topic("t", 1, tieredOnly), old.topic("late", 1, tieredOnly)
	k, _ := openClient(t, old.KafkaAddr(), kgo.TransactionalID("x"))
	commitTo(t, k, "a", "t", "late")
	old.untilEnds("late", 2)
	old.untilInBucket()
	old.bucket.Drop(record.PartitionID{Topic: late})
	commitTo(t, k, "b", "t", "late")
	until(t, "the bucket has the marker", func() error { return unless(old.bucket.End(record.PartitionID{Topic: id}) == 4, "not yet") })
	old.close()

	cfg := w.config()
	first, err := Restore(t.Context(), cfg, offline.RestoreOptions{TakeOver: true, KeepPartial: true}, nil)
	if err != nil || len(first.Cut) == 0 {
		t.Fatalf("the first restore reports %+v, %v", first, err)
	}
	loseAtOnce(old, first)
	w.wantRestoreKeeps("ab")
}

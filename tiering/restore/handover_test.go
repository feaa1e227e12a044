package restore

import (
	"errors"
	"slices"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Shows that answers count as proof only if every broker that runs has stopped, and a leader has
// stored all that any broker acked.
func TestMissingNamesWhatIsNotProved(t *testing.T) {
	id := record.TopicID{1}
	topics := []Topic{{Name: "t", ID: id, Partitions: 1}}
	part := func(acked, stored record.Offset) []AnswerPartition {
		return []AnswerPartition{{Topic: "t", TopicID: id.String(), Acked: acked, Stored: stored}}
	}
	leader := Answer{Node: 1, Up: []int32{2}, Metadata: true, Partitions: part(10, 10)}
	for name, c := range map[string]struct {
		answers []Answer
		want    []string
	}{
		"complete":           {[]Answer{leader, {Node: 2, Partitions: part(8, -1)}}, nil},
		"a broker is down":   {[]Answer{{Node: 1, Metadata: true, Partitions: part(10, 10)}}, nil},
		"no answer":          {nil, []string{"no broker of the source has answered"}},
		"a broker is silent": {[]Answer{leader}, []string{"broker 2 runs and has not stopped its writes"}},
		"another broker led and acked more": {[]Answer{leader, {Node: 2, Partitions: part(12, -1)}},
			[]string{"t-0: offsets 10 to 11 are not in the bucket"}},
		"no leader":   {[]Answer{{Node: 1, Metadata: true, Partitions: part(0, -1)}}, []string{"t-0: no leader has answered"}},
		"no replica":  {[]Answer{{Node: 1, Metadata: true}}, []string{"t-0: no leader has answered"}},
		"no metadata": {[]Answer{{Node: 1, Partitions: part(10, 10)}}, []string{"the newest topics, users and ACLs may not be in the bucket"}},
		"a new topic": {[]Answer{leader, {Node: 2, Partitions: []AnswerPartition{{Topic: "new", TopicID: "x", Acked: 1, Stored: 1}}}},
			[]string{"new-0: the metadata in the bucket lacks this partition"}},
	} {
		if got := Missing(c.answers, topics); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// Shows that steps, answers, forks and decisions keep the keys of docs/formats/bucket.md.
func TestHandoverObjectsKeepTheirBytes(t *testing.T) {
	for want, v := range map[string]any{
		`{"version":1,"action":"stop","writer":"w","expires_ms":5}`:     Step{Number: 3, Action: Stop, Writer: "w", ExpiresMs: 5},
		`{"version":1,"action":"promote","writer":"w","complete":true}`: Step{Action: Promote, Writer: "w", Complete: true},
		`{"version":1,"node":1,"up":[2],"metadata":true,"partitions":[{"topic":"t","topic_id":"i","partition":3,"acked":4,"stored":-1}]}`: Answer{
			Node: 1, Up: []int32{2}, Metadata: true, Partitions: []AnswerPartition{{"t", "i", 3, 4, -1}}},
		`{"version":1,"source":1,"kept_open":true,"partitions":[{"topic_id":"i","partition":3,"end":9,"open":{"7":8}}]}`: Fork{
			Source: 1, KeptOpen: true, Partitions: []ForkPartition{{TopicID: "i", Partition: 3, End: 9, Open: map[int64]record.Offset{7: 8}}}},
		`{"version":1,"parts":null,"judged_producer_end":5,"whole":{"7":{"epoch":2,"began":9}}}`: abortedList{
			JudgedProducerEnd: 5, Whole: map[int64]logio.TxnPosition{7: {Epoch: 2, Began: 9}}},
	} {
		if got := string(encodeJSON(v)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// Shows that a promote does not continue a source that another promote has replaced, and does not
// fence that other one.
func TestRunKeepsToItsSource(t *testing.T) {
	store, l := objstore.NewMem(time.Now), manifest.Layout{ClusterID: [16]byte{1}}
	for range 2 {
		taken, err := manifest.TakeIncarnation(t.Context(), store, l, 0, manifest.ReasonPromote, "w")
		if err == nil {
			err = store.Put(t.Context(), taken.Metadata(1), nil)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if _, err := Run(t.Context(), Config{Store: store, ClusterID: l.ClusterID, Source: 1}); !errors.Is(err, ErrOtherSource) {
		t.Errorf("the restore ends with %v", err)
	}
	if err := manifest.CheckRoot(t.Context(), store, l.At(2)); err != nil {
		t.Error(err)
	}
}

// A broker that stops later than the controller's leader has confirmed a change meanwhile. Shows
// that the promote waits until the metadata in the bucket has it.
func TestMissingWaitsForTheChangesOfEveryBroker(t *testing.T) {
	late := Answer{Node: 2, Changed: 12}
	for saved, missing := range map[record.Index]int{11: 1, 12: 0} {
		leader := Answer{Node: 1, Metadata: true, Changed: min(saved, 11), Saved: saved}
		if got := Missing([]Answer{leader, late}, nil); len(got) != missing {
			t.Errorf("saved up to %d: %q", saved, got)
		}
	}
}

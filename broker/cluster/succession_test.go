package cluster

import (
	"slices"
	"strings"
	"testing"

	"tidewater/internal/kafkaconfig"
	"tidewater/internal/record"
)

// Only a broker that is new to a restored cluster causes overrides.
func TestOnlyNewBrokersAreOverridden(t *testing.T) {
	file := func(policy string) map[string]string {
		return kafkaconfig.FileDefaults{Properties: map[string]string{"log.cleanup.policy": policy}}.Encode()
	}
	for name, c := range map[string]struct {
		first map[string]string // the stored defaults of broker 1
		id    int32             // of the broker that registers; its file says "compact"
		want  []ConfigOp
	}{
		"a known broker":               {id: 2, first: file("delete")},
		"a new broker, same defaults":  {id: 3, first: file("compact")},
		"a new broker, other defaults": {id: 3, first: file("delete"), want: []ConfigOp{{Kind: ConfigSet, Name: "log.cleanup.policy", Value: "delete"}}},
	} {
		v := emptyView()
		v.identity.Incarnation = 2
		serving := []Listener{{Host: "host", Port: 9092}}
		v.brokers = map[int32]*Broker{
			1: {ID: 1, Listeners: serving, Defaults: c.first},
			2: {ID: 2, Listeners: serving, Defaults: c.first},
		}
		if got := overridesFor(&v, &Registration{ID: c.id, Defaults: file("compact")}); !slices.Equal(got, c.want) {
			t.Errorf("%s: overrides %v, want %v", name, got, c.want)
		}
	}
}

// A mount or a recovery has made the epochs of a topic jump. The topic is deleted and created
// again.
func TestEpochsOfARecreatedTopicAreAboveAJump(t *testing.T) {
	v, id := emptyView(), record.TopicID{1}
	v.applied = 20
	s := stateOf(v)
	s.putTopic(id, &Topic{ID: id, Name: "t", Partitions: []Partition{{LeaderEpoch: 5000}, {LeaderEpoch: 7}}})
	if _, err := (&DeleteTopic{Deletion{Topic: id}}).apply(s); err != nil {
		t.Fatal(err)
	}
	if got := s.firstEpoch(nil); got != 5000 {
		t.Errorf("the epochs begin above %d, want 5000", got)
	}
}

func TestRemedyNamesMoreBrokersOnlyIfTooFewRun(t *testing.T) {
	brokers := []*Broker{{ID: 1}, {ID: 2}, {ID: 3, Offline: true}, {ID: 4, Draining: true}}
	for needed, want := range map[int]string{2: "wait", 3: "start more brokers"} {
		if got := replicasRemedy(brokers, needed); !strings.HasPrefix(got, want) {
			t.Errorf("for %d replicas: %q, want %q", needed, got, want)
		}
	}
}

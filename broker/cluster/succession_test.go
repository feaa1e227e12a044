package cluster

import (
	"slices"
	"testing"

	"tidewater/internal/kafkaconfig"
	"tidewater/internal/record"
)

// Only a broker that is new to a restored cluster causes overrides, and only by defaults that the
// cluster knows. After a raise of the feature level, the old brokers register their files for the
// first time. These files must stay in force.
func TestOnlyNewBrokersAreOverridden(t *testing.T) {
	file := func(policy string) map[string]string {
		return kafkaconfig.FileDefaults{Properties: map[string]string{"log.cleanup.policy": policy}}.Encode()
	}
	for name, c := range map[string]struct {
		first map[string]string // the stored defaults of broker 1
		id    int32             // of the broker that registers; its file says "compact"
		want  []ConfigOp
	}{
		"an old broker, first":             {id: 2},
		"an old broker, after another one": {id: 2, first: file("delete")},
		"a new broker, defaults unknown":   {id: 3},
		"a new broker, same defaults":      {id: 3, first: file("compact")},
		"a new broker, other defaults":     {id: 3, first: file("delete"), want: []ConfigOp{{Kind: ConfigSet, Name: "log.cleanup.policy", Value: "delete"}}},
	} {
		v := emptyView()
		v.identity.Incarnation = 2
		serving := []Listener{{Host: "host", Port: 9092}}
		v.brokers = map[int32]*Broker{
			1: {ID: 1, Listeners: serving, Defaults: c.first},
			2: {ID: 2, Listeners: serving},
		}
		if got := overridesFor(&v, &Registration{ID: c.id, Defaults: file("compact")}); !slices.Equal(got, c.want) {
			t.Errorf("%s: overrides %v, want %v", name, got, c.want)
		}
	}
}

// A mount or a recovery has made the epochs of a topic jump. The topic is deleted and created
// again. Below the level, a replay must compute what older builds did.
func TestEpochsOfARecreatedTopicAreAboveAJump(t *testing.T) {
	for level, want := range map[uint32]record.LeaderEpoch{levelEpochJumps - 1: 20, levelEpochJumps: 5000} {
		v, id := emptyView(), record.TopicID{1}
		v.featureLevel, v.applied = level, 20
		s := stateOf(v)
		s.putTopic(id, &Topic{ID: id, Name: "t", Partitions: []Partition{{LeaderEpoch: 5000}, {LeaderEpoch: 7}}})
		if _, err := (&DeleteTopic{Deletion{Topic: id}}).apply(s); err != nil {
			t.Fatal(err)
		}
		if got := s.firstEpoch(nil); got != want {
			t.Errorf("level %d: the epochs begin above %d, want %d", level, got, want)
		}
	}
}

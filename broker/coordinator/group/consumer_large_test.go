package group

import (
	"testing"
	"time"
)

// Shows that members who come to a large group at once do not each have new targets
// made for all, and that all have theirs soon after.
func TestLargeGroupRestsBetweenTargets(t *testing.T) {
	const members = 3 * largeGroup
	now, topics := time.UnixMilli(0), &fakeTopics{}
	topics.set("t", members)
	c, err := Open(Config{Partitions: func() int32 { return 1 }, Topics: topics, Now: func() time.Time { return now }})
	if err != nil {
		t.Fatal(err)
	}
	c.Lead(0, 0, &blindLog{})
	c.Step(t.Context(), now)
	g := &benchGroup{c: c, id: "g"}
	for range members {
		g.welcome()
		g.beat(len(g.ids) - 1)
	}
	epochs := func() (epoch, target int32) {
		c.With("g", func(k *core) { epoch, target = k.groups["g"].consumers().epoch, k.groups["g"].consumers().targetEpoch })
		return epoch, target
	}
	if epoch, target := epochs(); epoch != members || target != largeGroup {
		t.Errorf("at the same instant targets were made for epoch %d of %d, want %d", target, epoch, largeGroup)
	}
	for range 10 {
		now = now.Add(time.Second)
		for i := range members {
			g.beat(i)
		}
	}
	if epoch, target := epochs(); epoch != target {
		t.Errorf("targets are for epoch %d of %d", target, epoch)
	}
	for i, has := range g.has {
		if len(has) != 1 || len(has[0].Partitions) != 1 {
			t.Fatalf("member %d has %v", i, has)
		}
	}
}

// Shows that a replica that moved to another rack is a reason for new targets where
// members say in which rack they are, and else is none.
func TestRacksOfReplicasRaiseTheEpoch(t *testing.T) {
	for _, rack := range []*string{nil, new(string)} {
		topics := &fakeTopics{racks: map[ref][]string{}}
		topics.set("t", 1)
		s := newConsumers()
		s.add(&consumer{id: "m", topics: []string{"t"}, rack: rack})
		before := s.hashTopics(topics)
		topics.racks[ref{fakeID("t"), 0}] = []string{"b", "a"}
		moved := s.hashTopics(topics)
		topics.racks[ref{fakeID("t"), 0}] = []string{"a", "b"}
		if (moved != before) != (rack != nil) || s.hashTopics(topics) != moved {
			t.Errorf("with a rack of %v: %x, then %x, then %x", rack, before, moved, s.hashTopics(topics))
		}
	}
}

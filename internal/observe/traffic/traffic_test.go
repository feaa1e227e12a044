package traffic

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"tidewater/internal/record"
)

// catalog is the topics that exist.
type catalog map[record.TopicID]string

func (c catalog) names() func(record.TopicID) string {
	return func(id record.TopicID) string { return c[id] }
}

func (c catalog) create(n int) (id record.TopicID) {
	binary.BigEndian.PutUint64(id[:], uint64(n+1))
	c[id] = fmt.Sprint("t", n)
	return id
}

func shows(ts *Topics, c catalog, name string) bool {
	shown, _ := ts.busiest(c.names)
	return slices.ContainsFunc(shown, func(t rankedTopic) bool { return t.name == name })
}

func TestCountingDoesNotAllocate(t *testing.T) {
	var ts Topics
	id := catalog{}.create(0)
	if n := testing.AllocsPerRun(100, func() { ts.Of(id).Produce.Add(100, 1) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// Shows that recent bytes decide which topics are shown, not the bytes since the start.
func TestBusiestTopicsAreShown(t *testing.T) {
	var ts Topics
	c := catalog{}
	ts.Of(c.create(0)).Produce.Add(1_000_000, 1)
	step := func() {
		for n := 1; n <= shownMax; n++ {
			ts.Of(c.create(n)).Fetch.Add(1000+n, 1)
		}
		ts.Update(c.names)
	}
	step()
	if shown, leftOut := ts.busiest(c.names); len(shown) != shownMax || leftOut != 1 || !shows(&ts, c, "t0") || shows(&ts, c, "t1") {
		t.Fatalf("%d shown and %d left out; want all except the quietest topic", len(shown), leftOut)
	}
	for range 4 * decay {
		step()
	}
	if shows(&ts, c, "t0") || !shows(&ts, c, "t1") {
		t.Error("a topic that was busy long ago keeps its place")
	}
}

// Shows that a deleted topic leaves the metrics at once and the memory at the next Update, and that
// a new topic with its name starts from 0.
func TestDeletedTopicsDisappear(t *testing.T) {
	var ts Topics
	c := catalog{}
	old := c.create(0)
	ts.Of(old).Produce.Add(100, 1)
	delete(c, old)
	if shows(&ts, c, "t0") {
		t.Error("a deleted topic is shown")
	}
	again := c.create(1)
	c[again] = "t0"
	ts.Of(again).Produce.Add(7, 1)
	if got := ts.Metrics(c.names)[0].Read(); len(got) != 1 || got[0].Value != 7 {
		t.Errorf("samples %v, want only the 7 bytes of the new topic", got)
	}
	ts.Update(c.names)
	if all := ts.list(c.names); len(all) != 1 || all[0].id != again {
		t.Errorf("%d topics are in memory, want only the new one", len(all))
	}
}

package group

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// A client lists the groups of very many states, and there are very many. Shows that a
// group's state is looked up: to compare it with all that a request can name takes a minute,
// in which no group of the broker is served.
func TestListOfManyStates(t *testing.T) {
	const many = 30_000
	w := newWorld(t)
	w.c.Each(func(k *core) {
		for i := range many {
			k.groupOf(fmt.Sprint(i), payer{}, w.now)
		}
		k.groupOf("one", payer{}, w.now).state = stable
	})
	req := kmsg.NewPtrListGroupsRequest()
	for i := range many {
		req.StatesFilter = append(req.StatesFilter, fmt.Sprint("s", i))
	}
	req.StatesFilter = append(req.StatesFilter, "stable")
	w.c.list(Client{}, req, func(r kmsg.Response) {
		if got := r.(*kmsg.ListGroupsResponse).Groups; len(got) != 1 || got[0].Group != "one" {
			t.Errorf("%d groups, want one", len(got))
		}
	})
}

// The callback deletes all groups, which would hang under their lock. Only the first piece remains.
func TestEachOffsetCopiesPiecesAndFreesTheLock(t *testing.T) {
	const groups = 5000
	w := newWorld(t)
	w.topic("t", 1)
	for i := range groups {
		req := kmsg.NewPtrOffsetCommitRequest()
		req.Version, req.Group = 10, fmt.Sprint(i)
		req.Topics = []kmsg.OffsetCommitRequestTopic{{TopicID: fakeID("t"), Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 5}}}}
		if _, err := w.c.Do(t.Context(), Client{}, req); err != nil {
			t.Fatal(err)
		}
	}
	seen, sum := map[string]bool{}, record.Offset(0)
	w.c.EachOffset(func(group, _ string, _ int32, committed record.Offset, _ bool) {
		seen[group], sum = true, sum+committed
	})
	if len(seen) != groups || sum != 5*groups {
		t.Errorf("%d groups have offsets with the sum %d", len(seen), sum)
	}
	calls := 0
	w.c.EachOffset(func(string, string, int32, record.Offset, bool) {
		calls++
		w.c.Each(func(k *core) { clear(k.groups) })
	})
	if calls == 0 || calls > groups/2 {
		t.Errorf("the first piece has %d offsets", calls)
	}
}

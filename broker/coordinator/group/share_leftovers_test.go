package group

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Topics replace each other, and each has one reader that then stays silent. The targets never
// grow, but each member keeps its assignment.
func TestOldAssignmentsOfShareMembersCountAndAreLimited(t *testing.T) {
	const members, partitions = 5, 100
	w := newWorld(t)
	beat := func(i int, epoch int32, topics ...string) {
		w.awaitAnswer(w.client("m"), &kmsg.ShareGroupHeartbeatRequest{GroupID: "g", MemberID: fmt.Sprint(i), MemberEpoch: epoch, SubscribedTopicNames: topics})
	}
	w.topic("0", partitions)
	for i := range members {
		beat(i, joining, fmt.Sprint(i))
	}
	var s *shareGroup
	w.c.With("g", func(k *core) { s = k.groups["g"].shares() })
	defer w.c.memoryBudget.reserve(w.client("m").payer(), w.c.memoryBudget.Max())()
	before, kept := w.c.MembersBytes(), 0
	for i := 1; i < members; i++ {
		w.topic(fmt.Sprint(i-1), 0)
		w.topic(fmt.Sprint(i), partitions)
		m := s.members[fmt.Sprint(i)]
		beat(i, m.epoch)
		kept += len(m.has)
	}
	if grown := w.c.MembersBytes() - before; kept != 2*partitions || grown < int64(20*kept) {
		t.Errorf("in a full pool, members got %d further partitions, which count as %d bytes", kept, grown)
	}
}

func TestShareAndStreamsGroupsReplaceTheirMapAfterManyMembersLeft(t *testing.T) {
	w := newWorld(t)
	w.c.With("g", func(k *core) {
		shared := &shareGroup{k, k.newGroup("g", payer{}, w.now), newShares()}
		app := &streamsGroup{k, k.newGroup("h", payer{}, w.now), newStreams(w.now)}
		for i := range 100 {
			id := fmt.Sprint(i)
			shared.members[id], app.members[id] = &shareMember{id: id}, &streamsMember{id: id}
		}
		peak := []any{shared.members, app.members}
		shared.fence(w.now, sortedByID(shared.members)...)
		app.fence(w.now, sortedByID(app.members)...)
		for i, left := range []any{shared.members, app.members} {
			if reflect.ValueOf(left).Pointer() == reflect.ValueOf(peak[i]).Pointer() {
				t.Errorf("%T keeps its largest size", left)
			}
		}
	})
}

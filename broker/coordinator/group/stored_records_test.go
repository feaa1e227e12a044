package group

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
)

// joinWith joins a classic member with so many bytes of its own data.
func (w *world) joinWith(id string, bytes int) *kmsg.JoinGroupResponse {
	req := classicJoin(strings.Repeat("x", bytes))
	req.MemberID = id
	r, _ := w.awaitAnswer(w.client("m"), req).(*kmsg.JoinGroupResponse)
	return r
}

// The next coordinator loads the last complete generation, even if its members are gone.
func TestStoredGenerationCountsUntilItIsReplaced(t *testing.T) {
	const large = 1 << 20
	for _, change := range []string{"shrinks", "leaves", "shrinks after a load"} {
		t.Run(change, func(t *testing.T) {
			w := newWorld(t)
			sync := func(r *kmsg.JoinGroupResponse) {
				w.awaitAnswer(w.client("m"), &kmsg.SyncGroupRequest{Group: "g", MemberID: r.MemberID, Generation: r.Generation})
			}
			r := w.joinWith("", large)
			sync(r)
			if change == "shrinks after a load" {
				w.open(0)
			}
			if change == "leaves" {
				w.c.Submit(w.client("m"), classicJoin(""), func(next kmsg.Response) { r = next.(*kmsg.JoinGroupResponse) })
				w.awaitAnswer(w.client("m"), &kmsg.LeaveGroupRequest{Group: "g", MemberID: r.MemberID})
			} else {
				r = w.joinWith(r.MemberID, 0)
			}
			if n := w.c.MembersBytes(); n < large || n > large+8<<10 {
				t.Errorf("%d bytes count during the rebalance", n)
			}
			if sync(r); w.c.MembersBytes() > 8<<10 {
				t.Errorf("%d bytes count after it", w.c.MembersBytes())
			}
			w.checkRoom()
		})
	}
}

// One record could not hold the classic members of this group.
func TestLargeGroupKeepsTheConsumerProtocol(t *testing.T) {
	w, beat := newWorld(t), firstConsumerBeat()
	w.topic("t", 1)
	w.awaitAnswer(w.client("m"), beat)
	w.joinWith("", 5<<20)
	id := w.joinWith("", 5<<20).MemberID
	beat.MemberEpoch = -1
	w.awaitAnswer(w.client("m"), beat)
	w.open(0)
	w.c.With("g", func(k *core) {
		if s := k.groups["g"].consumers(); s == nil || len(s.members) != 2 {
			t.Error("the group is no consumer group with two members")
		}
	})
	if r := w.joinWith(id, 0); r == nil || r.ErrorCode != 0 {
		t.Errorf("a member's next join gets %+v", r)
	}
}

// Otherwise one record that always fails would fill the disk with its neighbours.
func TestOnlyFailedRecordsAreWrittenAgain(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 1)
	w.awaitAnswer(w.client("m"), firstConsumerBeat())
	w.log.BatchBytesMax = persistBytes
	w.joinWith("", 2*persistBytes)
	grows := func() bool {
		before, _ := w.log.Offsets()
		w.advance(5 * time.Second)
		after, _ := w.log.Offsets()
		return after.End(logio.ReadUncommitted) > before.End(logio.ReadUncommitted)
	}
	if grows() {
		t.Error("the log grows")
	}
	if w.log.BatchBytesMax = 0; !grows() {
		t.Error("the failed record is not written again")
	}
}

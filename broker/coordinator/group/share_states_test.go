package group

import (
	"math"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/share"
)

// leadingWithMemory returns a coordinator that leads all groups, with a limit for members in bytes.
func leadingWithMemory(t *testing.T, limit int64) *Coordinator {
	t.Helper()
	now := time.UnixMilli(0)
	c, err := Open(Config{Partitions: func() int32 { return 1 }, Topics: &fakeTopics{}, Now: func() time.Time { return now }, MembersBytesMax: limit})
	if err != nil {
		t.Fatal(err)
	}
	c.Lead(0, 0, &blindLog{})
	c.Step(t.Context(), now)
	return c
}

// Neither many states nor a large one exceed the limit, and a small one can still be replaced.
func TestMemoryOfShareStatesIsBounded(t *testing.T) {
	const limit = 64 << 10
	c := leadingWithMemory(t, limit)
	if _, err := c.Do(t.Context(), Client{}, &kmsg.AlterShareGroupOffsetsRequest{GroupID: "g"}); err != nil {
		t.Fatal(err)
	}
	var epoch int32
	var code int16
	for k := (share.Key{Group: "g"}); code == 0 && k.Partition < 1000; k.Partition++ {
		c.TakeShare(k, 1, func(s *share.State, got int16) {
			if code = got; s != nil {
				epoch = s.Epoch
			}
		})
	}
	if code != errBudgetExceeded.code || c.MembersBytes() > limit {
		t.Errorf("many states take %d bytes: code %d", c.MembersBytes(), code)
	}
	for _, batches := range []int{1000, shareBatchesFree} {
		c.SaveShare(share.Key{Group: "g"}, &share.State{Epoch: epoch, Snapshot: 1, Batches: make([]share.Batch, batches)}, func(got int16) { code = got })
		if (code == 0) != (batches == shareBatchesFree) {
			t.Errorf("%d batches: code %d", batches, code)
		}
	}
}

// A leader that saves a thousand states a second passes the largest int32 after 25 days.
func TestCounterOfShareStatesWraps(t *testing.T) {
	k := share.Key{Group: "g"}
	c := leadingWithMemory(t, 1<<20)
	if _, err := c.Do(t.Context(), Client{}, &kmsg.AlterShareGroupOffsetsRequest{GroupID: k.Group}); err != nil {
		t.Fatal(err)
	}
	var epoch int32
	c.TakeShare(k, 1, func(s *share.State, _ int16) { epoch = s.Epoch })
	saves := func(snapshot int32) (ok bool) {
		c.SaveShare(k, &share.State{Epoch: epoch, Snapshot: snapshot}, func(code int16) { ok = code == 0 })
		return ok
	}
	if !saves(math.MaxInt32) || !saves(math.MinInt32) {
		t.Error("the leader is fenced")
	}
	if saves(math.MaxInt32) {
		t.Error("a late state from before the wrap is saved")
	}
}

// A loaded group has no user. It gets one with its next request, and can then grow in a full pool.
func TestLoadedShareGroupGrowsInAFullPool(t *testing.T) {
	const limit = 1 << 20
	c := leadingWithMemory(t, limit)
	for _, from := range []Client{{}, {User: "bob"}} {
		if _, err := c.Do(t.Context(), from, &kmsg.AlterShareGroupOffsetsRequest{GroupID: "g"}); err != nil {
			t.Fatal(err)
		}
		c.Each(func(k *core) { k.memoryBudget.Add(payer{user: "eve"}.client(), limit) })
	}
	code := int16(-1)
	if c.TakeShare(share.Key{Group: "g"}, 1, func(_ *share.State, got int16) { code = got }); code != 0 {
		t.Errorf("the first state of the group gets code %d", code)
	}
}

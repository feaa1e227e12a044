package fetcher

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// lastBatchLog keeps only its last batch.
type lastBatchLog struct {
	last record.Batch
	err  error // of reads and appends
}

func (l *lastBatchLog) Offsets() (o logio.Offsets, _ error) {
	if l.last != nil {
		o.LogEnd, o.HighWatermark = l.last.NextOffset(), l.last.NextOffset()
	}
	return o, nil
}

func (l *lastBatchLog) Batches(context.Context, record.Offset, record.Offset, int) ([][]byte, error) {
	return [][]byte{l.last}, l.err
}

func (l *lastBatchLog) Append(r logio.AppendRequest) {
	if l.err == nil {
		l.last = r.Batch
	}
	r.Done(logio.AppendResult{Err: l.err})
}

// endsAt20 returns a log whose last batch had epoch 3 at the source.
func endsAt20() *lastBatchLog { return &lastBatchLog{last: plain(19, 1).Mirrored()} }

func open(t *testing.T, cfg CopyConfig, last *Copy) *Copy {
	t.Helper()
	cfg.Drained = func() {}
	c, err := OpenCopy(t.Context(), cfg, last)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func wantState(t *testing.T, c *Copy, want string) {
	t.Helper()
	next, epoch := c.Position()
	got := fmt.Sprintf("%d to %d, epoch %d", c.Start(), next, epoch)
	if _, stopped := errors.AsType[*StopError](c.Err()); stopped {
		got = "stopped"
	}
	if got != want {
		t.Errorf("%s (%v), want %s", got, c.Err(), want)
	}
}

func TestCopyStartsFromTheLog(t *testing.T) {
	log := endsAt20()
	c := open(t, CopyConfig{Log: log}, nil)
	log.err = logio.ErrStorage
	c.Apply(time.Time{}, answer(plain(20, 1)))
	if _, err := OpenCopy(t.Context(), c.cfg, c); err == nil || c.Ready() {
		t.Error("a copy continues although its log has failed")
	}
	log.err = nil
	c = open(t, c.cfg, c)
	wantState(t, c, "0 to 20, epoch 3")

	c.Apply(time.Time{}, answer(marker(20)))
	log.last = log.last.HoleFrom(5) // as compaction does
	wantState(t, open(t, c.cfg, nil), "0 to 21, epoch 3")

	log.err = logio.ErrInvalidRecord
	c.Apply(time.Time{}, answer(plain(21, 1)))
	wantState(t, c, "stopped")
}

func TestLastRecordIsComparedAfterARollback(t *testing.T) {
	other := plain(7, 1)
	other.SetBaseOffset(19)
	for in, want := range map[*kmsg.FetchResponseTopicPartition]string{
		answer():                            "0 to 19, epoch -1",
		answer(plain(18, 2)):                "0 to 20, epoch 3",
		answer(plain(19, 1), plain(20, 1)):  "0 to 21, epoch 3",
		answer(compacted(plain(18, 2), 18)): "0 to 20, epoch 3",
		answer(plain(25, 1)):                "0 to 26, epoch 3",
		answer(other, plain(20, 1)):         "stopped",
		answer(marker(19)):                  "stopped",
		answer(plain(19, 2)):                "stopped",
	} {
		c := open(t, CopyConfig{Log: endsAt20(), LocalEnd: 20}, nil)
		c.Apply(time.Time{}, in)
		wantState(t, c, want)
	}
}

func TestTruncationIsFoundWithoutANewEpoch(t *testing.T) {
	other, later := plain(7, 1), record.Builder{Producer: &record.Producer{ID: 7}, Transactional: true, Control: true}
	other.SetBaseOffset(20)
	later.Add(2000, nil, nil)
	for _, c := range []struct {
		copied, found record.Batch
		want          string
	}{
		{plain(20, 1), plain(20, 1), "0 to 22, epoch 3"}, {marker(20), marker(20), "0 to 22, epoch 3"},
		{plain(20, 1), other, "stopped"}, {marker(20), batch(later, 20, 0), "stopped"},
	} {
		for _, restarted := range []bool{false, true} {
			cfg := CopyConfig{Log: endsAt20(), SourceEpoch: 3}
			last := open(t, cfg, nil)
			if last.Apply(time.Time{}, answer(plain(19, 1), c.copied)); restarted {
				last = nil
			}
			next := open(t, cfg, last)
			wantState(t, next, "0 to 20, epoch -1")
			next.Apply(time.Time{}, answer(c.found, plain(21, 1)))
			wantState(t, next, c.want)
		}
	}
	// A crash can leave the log between a hole and the batch that came with it.
	both := answer(batch(later, 20, 0), plain(21, 1))
	got, _ := convert(position{next: 20}, false, both)
	c := open(t, CopyConfig{Log: &lastBatchLog{last: got.batches[0]}, SourceEpoch: 3}, nil)
	c.Apply(time.Time{}, both)
	wantState(t, c, "0 to 22, epoch 3")
}

func TestEpochOutlastsTheLastRecord(t *testing.T) {
	wantState(t, open(t, CopyConfig{Log: &lastBatchLog{last: endsAt20().last.HoleFrom(5)}}, nil), "0 to 20, epoch 3")
	wantState(t, open(t, CopyConfig{Log: &lastBatchLog{last: record.NewMirroredHole(5, 20, 3, 1)}, LocalEnd: 20}, nil), "0 to 20, epoch 3")
	c := open(t, CopyConfig{Log: &lastBatchLog{last: record.NewHole(5, 20, 1)}, LocalEnd: 20}, nil)
	c.Apply(time.Time{}, answer(plain(19, 1)))
	wantState(t, c, "0 to 20, epoch 3")
}

func TestOffsetsOutsideTheSource(t *testing.T) {
	for name, c := range map[string]struct {
		cfg   CopyConfig
		start record.Offset
		want  string
	}{
		"first copy":   {CopyConfig{Log: &lastBatchLog{}, KeepsHistory: true, SinceMs: 99_000}, 30, "30 to 30, epoch -1"},
		"long empty":   {CopyConfig{Log: &lastBatchLog{}, KeepsHistory: true}, 30, "stopped"},
		"rolled back":  {CopyConfig{Log: endsAt20(), LocalEnd: 20}, 20, "0 to 20, epoch -1"},
		"follows":      {CopyConfig{Log: endsAt20()}, 30, "30 to 30, epoch -1"},
		"gap":          {CopyConfig{Log: endsAt20(), KeepsHistory: true, GapsBelow: 29}, 30, "stopped"},
		"accepted gap": {CopyConfig{Log: endsAt20(), KeepsHistory: true, GapsBelow: 30}, 30, "0 to 30, epoch -1"},
		"truncated":    {CopyConfig{Log: endsAt20()}, 0, "stopped"},
		"hostile":      {CopyConfig{Log: endsAt20()}, 1 << 62, "stopped"},
	} {
		t.Run(name, func(t *testing.T) {
			copied := open(t, c.cfg, nil)
			copied.OutOfRange(time.UnixMilli(100_000), c.start)
			wantState(t, copied, c.want)
		})
	}
}

func TestTombstonesMayHaveExpired(t *testing.T) {
	for _, c := range []struct {
		behind         time.Duration
		next, accepted record.Offset
		want           string
	}{
		{2 * time.Hour, 25, 0, "stopped"}, {2 * time.Hour, 25, 25, "0 to 26, epoch 3"},
		{2 * time.Hour, 20, 0, "0 to 21, epoch 3"}, {time.Hour / 2, 25, 0, "0 to 26, epoch 3"},
	} {
		copied := open(t, CopyConfig{Log: endsAt20(), Compacted: true, DeleteRetention: time.Hour, GapsBelow: c.accepted}, nil)
		copied.Apply(time.UnixMilli(0).Add(c.behind), answer(plain(c.next, 1)))
		wantState(t, copied, c.want)
	}
}

// scriptedSource answers with its responses, in order.
type scriptedSource []kmsg.Response

func (s *scriptedSource) Request(context.Context, kmsg.Request) (kmsg.Response, error) {
	resp := (*s)[0]
	*s = (*s)[1:]
	return resp, nil
}

func newFeed(t *testing.T, topic string) *feed {
	return &feed{Copy: open(t, CopyConfig{Log: endsAt20()}, nil), sourcePartition: sourcePartition{topic: topic}, leaderEpoch: 4}
}

func TestRound(t *testing.T) {
	fetched := func(version int16, all ...kmsg.FetchResponseTopicPartition) kmsg.Response {
		return &kmsg.FetchResponse{Version: version, Topics: []kmsg.FetchResponseTopic{{Topic: "a", Partitions: all}, {Topic: "unasked", Partitions: all}}}
	}
	epochEnds := func(at int64) kmsg.Response {
		return &kmsg.OffsetForLeaderEpochResponse{Topics: []kmsg.OffsetForLeaderEpochResponseTopic{
			{Topic: "a", Partitions: []kmsg.OffsetForLeaderEpochResponseTopicPartition{{LeaderEpoch: 3, EndOffset: at}}}}}
	}
	starts := &kmsg.ListOffsetsResponse{Topics: []kmsg.ListOffsetsResponseTopic{
		{Topic: "a", Partitions: []kmsg.ListOffsetsResponseTopicPartition{{Offset: 30}}}}}
	one, diverging, outside, trimmed := *answer(plain(20, 1)), *answer(), *answer(), *answer()
	diverging.DivergingEpoch.EndOffset, outside.ErrorCode, trimmed.LogStartOffset = 15, kerr.OffsetOutOfRange.Code, 12
	for name, c := range map[string]struct {
		source scriptedSource
		want   string
	}{
		"answered twice":      {scriptedSource{fetched(12, one, one)}, "0 to 21, epoch 3"},
		"trimmed while idle":  {scriptedSource{fetched(12, trimmed)}, "12 to 20, epoch 3"},
		"overtaken":           {scriptedSource{fetched(12, outside), starts}, "30 to 30, epoch -1"},
		"diverged":            {scriptedSource{fetched(12, diverging)}, "stopped"},
		"old Kafka":           {scriptedSource{fetched(11, one), epochEnds(20), fetched(11, one)}, "0 to 21, epoch 3"},
		"old Kafka, diverged": {scriptedSource{fetched(11, one), epochEnds(19)}, "stopped"},
	} {
		t.Run(name, func(t *testing.T) {
			b, f, other := newLoop(&c.source, 0), newFeed(t, "a"), newFeed(t, "b")
			for len(c.source) > 0 {
				if err := b.round(t.Context(), []*feed{f, other}, 0); err != nil || !other.Ready() || b.link.memory.Used() != 0 {
					t.Fatalf("%v; the other topic: %v; %d bytes stay reserved", err, other.Err(), b.link.memory.Used())
				}
			}
			wantState(t, f.Copy, c.want)
		})
	}
}

func TestSessionNamesOnlyChanges(t *testing.T) {
	var s session
	round := func(granted int32, want string, feeds ...*feed) {
		t.Helper()
		req := s.request(feeds)
		var names []string
		for _, topic := range req.Topics {
			names = append(names, topic.Topic)
		}
		for _, topic := range req.ForgottenTopics {
			names = append(names, "-"+topic.Topic)
		}
		slices.Sort(names)
		if got := fmt.Sprint(req.SessionEpoch, names); got != want {
			t.Errorf("%s, want %s", got, want)
		}
		s.answers(&kmsg.FetchResponse{SessionID: granted})
	}
	a, b := newFeed(t, "a"), newFeed(t, "b")
	round(0, "0 [a b]", a, b)
	round(9, "0 [a b]", a, b)
	round(9, "1 []", a, b)
	a.Apply(time.Time{}, answer(plain(20, 1)))
	round(9, "2 [-b a]", a)
	round(9, "3 [b]", a, b)
	s.epoch = math.MaxInt32
	round(9, "2147483647 []", a, b)
	round(9, "1 []", a, b)
	round(9, "0 [a b]", a, newFeed(t, "b"))
}

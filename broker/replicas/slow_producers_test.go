package replicas

import (
	"testing"
	"time"
)

// Producers have no limit until the disk is nearly full. Then the limit falls with the free space,
// and never stops them.
func TestProducerLimitFollowsFreeSpace(t *testing.T) {
	const gib = 1 << 30
	for _, c := range []struct{ free, total, want int64 }{
		{0, 0, 0}, // before the first look
		{12 * gib, 100 * gib, 0},
		{8 * gib, 100 * gib, 6 * gib / 30},
		{3 * gib, 100 * gib, gib / 30},
		{gib, 100 * gib, producerBytesMin},
		{40 * gib, 4000 * gib, 0}, // one percent of a large disk lasts long
	} {
		if got := producerLimit(c.free, c.total); got != c.want {
			t.Errorf("%d of %d bytes are free: the limit is %d, want %d", c.free, c.total, got, c.want)
		}
	}
}

// A producer that can write 100 MB/s fills no disk from which 10 MB/s are freed, and is not slowed
// below that rate either.
func TestSlowedProducerMeetsTheRateOfFreeing(t *testing.T) {
	const total, batch, freedPerSecond, seconds = 10 << 30, 1 << 20, 10 << 20, 600
	var b producerThrottle
	began := time.Unix(1_000_000, 0)
	now, written := began, int64(0)
	for now.Sub(began) < seconds*time.Second {
		free := total/5 - written + int64(now.Sub(began).Seconds()*freedPerSecond)
		if free < total/50 {
			t.Fatalf("the disk is full after %v", now.Sub(began))
		}
		b.limit.Store(producerLimit(free, total))
		written += batch
		now = now.Add(max(b.delay(now, batch), 10*time.Millisecond))
	}
	if written < seconds*freedPerSecond {
		t.Errorf("%d bytes were written, fewer than were freed", written)
	}
	if wait := b.delay(now, 1<<30); wait != producerWaitMax {
		t.Errorf("after a huge request the producer waits for %v", wait)
	}
}

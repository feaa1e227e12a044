package coordinator

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// renewing is a log with the state that is written into it, and tells what is asked
// of them.
type renewing struct {
	start, end record.Offset
	local      record.Offset // the first offset on the disk
	epoch      record.LeaderEpoch
	fails      error
	left       int // renewals until all is written again
	told       []string
	live       int
}

func (r *renewing) Offsets() (logio.Offsets, error) {
	return logio.Offsets{LogStart: r.start, LocalLogStart: r.local, HighWatermark: r.end, Epoch: r.epoch}, r.fails
}

func (r *renewing) Shorten(before, kept record.Offset) (done bool, err error) {
	r.told = append(r.told, fmt.Sprintf("shorten to %d, kept below %d", before, kept))
	done = r.start == before
	r.start = before
	return done, nil
}

func (r *renewing) Live() int { return max(r.live, 10) }

func (r *renewing) LiveBytes() int64 { return 1000 }

// BeginRenewal comes while somebody else writes: that is not below the mark.
func (r *renewing) BeginRenewal() { r.end += 5 }

func (r *renewing) Renew(_ time.Time, before record.Offset) (left bool) {
	r.told = append(r.told, fmt.Sprintf("renew below %d", before))
	if r.left--; r.left < 0 {
		return false
	}
	r.end += 10
	return true
}

// A log begins later only when all that counts was written again, and the log is told
// to have all of that safe first. While it is another leader's, nothing is done.
func TestLogIsShortenedLast(t *testing.T) {
	now := time.UnixMilli(0)
	r := &renewing{end: 100, epoch: 7, left: 2}
	var p Compactor
	steps := func(n int) []string {
		r.told = nil
		for range n {
			now = now.Add(lookEvery)
			p.Step(now, r, 7, 40, &sync.Mutex{}, r)
		}
		return r.told
	}
	if got, want := steps(1), []string{"renew below 100"}; !slices.Equal(got, want) {
		t.Errorf("it begins with %q, want %q", got, want)
	}
	r.epoch = 8
	if got := steps(3); got != nil {
		t.Errorf("in another epoch: %q", got)
	}
	r.epoch, r.fails = 7, errors.New("not ready")
	if got := steps(3); got != nil {
		t.Errorf("without knowing the log's ends: %q", got)
	}
	r.fails = nil
	want := []string{"renew below 100", "renew below 100", "shorten to 100, kept below 125", "shorten to 100, kept below 125"}
	if got := steps(6); !slices.Equal(got, want) {
		t.Errorf("it goes on with %q, want %q", got, want)
	}
}

// A short log that begins in the bucket is renewed once, so that the disk has all of it.
func TestRestoredLogMovesToTheDisk(t *testing.T) {
	r := &renewing{end: 20, local: 20, left: 1}
	var p Compactor
	for i := range time.Duration(10) {
		p.Step(time.UnixMilli(0).Add(i*lookEvery), r, 0, 40, &sync.Mutex{}, r)
	}
	if r.start != 20 {
		t.Errorf("the log begins at %d after %q", r.start, r.told)
	}
}

func TestLargeStateKeepsFewSupersededRecords(t *testing.T) {
	for live, longest := range map[int]record.Offset{50_000: 200_000, 200_000: 500_000, 400_000: 800_000} {
		for _, end := range []record.Offset{longest, longest + 1} {
			r := &renewing{end: end, live: live}
			if new(Compactor).Step(time.UnixMilli(0), r, 0, 40, &sync.Mutex{}, r); (r.told != nil) != (end > longest) {
				t.Errorf("%d of %d records are current: %q", live, end, r.told)
			}
		}
	}
}

package segment

import (
	"context"
	"testing"

	"tidewater/internal/disk"
)

// countingContext calls a function whenever it is checked.
type countingContext struct {
	context.Context
	checked func()
}

func (c countingContext) Err() error {
	c.checked()
	return nil
}

// Batches with false timestamps make a search long, and it would keep the file for that time.
func TestSearchLeavesARemovedSegment(t *testing.T) {
	const claimed, batches = 1 << 50, 100
	for name, remove := range map[string]func(*Log) error{
		"deletion":  (*Log).Remove,
		"retention": func(l *Log) error { return l.RemoveBefore(l.Segments()[0].Next) },
	} {
		l, s := openLog(t, disk.NewMem(0), func(*Config) {}), newStory(10)
		entries := s.add(t, batches)
		for _, b := range s.batches(0, s.next) {
			b.SetMaxTimestamp(claimed)
		}
		appendAll(t, l, entries)
		err, checks := l.Roll(), 0
		appendAll(t, l, s.add(t, 3))
		_, _, found, findErr := l.Find(countingContext{t.Context(), func() {
			if checks++; checks == 1 && err == nil {
				err = remove(l)
			}
		}}, claimed)
		if err != nil || found || checks == 0 || checks > 10 || (findErr != nil) != (name == "deletion") {
			t.Errorf("%s (%v): the search ends after %d checks with %v", name, err, checks, findErr)
		}
	}
}

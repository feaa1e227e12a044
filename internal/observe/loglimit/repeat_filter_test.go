package loglimit

import (
	"errors"
	"testing"
	"time"
)

// An error that lasts is logged again after half a minute, not at each step.
func TestRepeatedErrorIsLoggedNowAndThen(t *testing.T) {
	full, gone := errors.New("the disk is full"), errors.New("the disk is gone")
	var r RepeatFilter
	for i, step := range []struct {
		after time.Duration
		err   error
		worth bool
	}{
		{0, nil, false},
		{1, full, true},
		{2, full, false},
		{2, gone, true},
		{3, full, true},
		{32, full, false},
		{33, full, true},
		{34, nil, true},
		{35, nil, false},
		{36, full, true},
	} {
		if got := r.Worth(step.err, time.Unix(0, 0).Add(step.after*time.Second)); got != step.worth {
			t.Fatalf("step %d, %v after %d s: worth a line: %v", i, step.err, step.after, got)
		}
	}
}

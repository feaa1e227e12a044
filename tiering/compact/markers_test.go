package compact_test

import (
	"strings"
	"testing"
)

// A leader has lost its producer snapshots, and with them the aborted transactions. Shows that
// compaction still keeps the committed values, wherever the marker is.
func TestForgottenAbortsDoNotReplaceCommittedValues(t *testing.T) {
	for _, where := range []string{"in the pass", "after the pass", "after the loss"} {
		t.Run(where, func(t *testing.T) {
			w := newWorld(t, 1)
			w.put(0, "a", "1", "b", "1", "c", "0", "c", "1")
			w.put(1, "a", "aborted", "b", "")
			w.put(2, "c", "2")
			w.finish(2, true)
			if where == "in the pass" {
				w.finish(1, false)
			}
			w.upload()
			if w.forgotten = w.end(); where == "after the loss" {
				w.put(1, "d", "aborted") // the leader knows the transaction from here on
			}
			w.finish(1, false)
			w.log.Roll()
			w.compactAfter(0)
			w.upload()
			w.compactAfter(0)
			w.wantContents("after compaction", "a=1", "b=1", "c=2", "commit", "abort")
		})
	}
}

// Shows that compaction waits for the marker of an open transaction that the leader has forgotten.
func TestForgottenOpenTransactionStopsCompaction(t *testing.T) {
	w := newWorld(t, 1)
	w.put(0, "a", "1")
	w.put(1, "a", "open")
	w.upload()
	w.forgotten = w.end()
	if err := w.tryCompact(); err == nil || !strings.Contains(err.Error(), "offset 1 has no marker") {
		t.Errorf("compaction ends with %v", err)
	}
	w.finish(1, false)
	w.upload()
	w.compactAfter(0)
	w.wantContents("with the marker", "a=1", "abort")
}

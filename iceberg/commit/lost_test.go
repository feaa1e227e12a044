package commit

import (
	"context"
	"fmt"
	"testing"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/internal/record"
)

// Deleted records that a restore would bring back hold the table up until the
// bucket was told of the deletion; then it passes them.
func TestDeletedRecordsWaitForTheBucket(t *testing.T) {
	w := newWorld(t, 1, false)
	w.parts[0].AppendValues("a", "b", "c", "d")
	w.parts[0].Trim(2)
	cfg := w.config()
	told := record.Offset(0)
	cfg.BucketStart = func(record.PartitionID) record.Offset { return told }
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	w.drain(c) // a log that begins at 2 was never looked at below
	w.parts[0].AppendValues("e", "f", "g", "h")
	w.parts[0].Trim(6)
	if r, err := c.RunOnce(context.Background()); err == nil || r.Moved {
		t.Fatalf("the table passed records that would come back: %+v", r)
	}
	told = 6
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, 2, 3, 6, 7))
}

// The broker stops between the commit of dead letters and the commit of the table. After the
// restart the topic has a narrower schema, so one more of the same records is a dead letter. The
// catalog applies that commit, but its reply is lost. The committer must find its snapshot in the
// table and go on. Otherwise it sends the same commit for ever, and the table gets no more rows.
func TestRetryFindsItsCommit(t *testing.T) {
	wider, err := columns.Compile(`{"type": "object", "properties": {"carrier": {"type": "string"}}}`)
	if err != nil {
		t.Fatal(err)
	}
	for lost := 1; lost <= 3; lost++ {
		w := newWorld(t, 1, true)
		narrow := w.topic
		w.topic.Mode = mode.JSON{Value: wider}
		w.parts[0].AppendValues(`{}`, `bad`, `{"carrier": "UA"}`)
		w.tear()
		w.topic = narrow
		commits := 0
		w.catalog.After = func(method string) error {
			if method == "commit" {
				commits++
			}
			if method == "commit" && commits == lost {
				return fmt.Errorf("commit: %w", catalog.ErrUnknown)
			}
			return nil
		}
		c := w.committer()
		for range 9 {
			if _, err := c.RunOnce(context.Background()); err != nil {
				t.Log(err)
			}
		}
		w.equal("dead letters", w.rows(w.deadIdent()), want(0, 0, 1))
		w.equal("table", w.rows(ident()), want(0, 2))
	}
}

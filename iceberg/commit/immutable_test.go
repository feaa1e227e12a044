package commit

import (
	"testing"
	"time"

	"tidewater/iceberg/maintain"
	"tidewater/internal/objstore"
)

// In a bucket that refuses deletes, snapshots expire, and a search for orphans says that they stay.
func TestMaintenanceInAnImmutableBucket(t *testing.T) {
	w := newWorld(t, 1, false)
	w.clock = time.Now()
	w.store.Rule = func(c objstore.Call) objstore.Effect {
		if c.Op == objstore.OpDelete {
			return objstore.Effect{Err: objstore.ErrDeleteRefused}
		}
		return objstore.Effect{}
	}
	c := merging(w.committer(), 4)
	w.commits(c, 4)
	w.merge(c)
	w.clock = w.clock.Add(48 * time.Hour)
	if r := w.maintain(c, maintain.Job{Kind: maintain.JobExpire, Keep: 1}); r.Snapshots == 0 {
		t.Error("no snapshot expired")
	}
	if r := w.maintain(c, maintain.Job{Kind: maintain.JobClean, Now: true}); !r.Refused || r.Files != 0 || c.Status().Deleted != 0 {
		t.Errorf("report is %+v, and the status counts %d deleted files", r, c.Status().Deleted)
	}
	w.store.Rule = nil
	if r := w.maintain(c, maintain.Job{Kind: maintain.JobClean, Now: true}); r.Refused || r.Files < 4 {
		t.Errorf("with the right to delete, the report is %+v", r)
	}
	w.equal("table", w.rows(ident()), want(0, upTo(4)...))
}

package commit

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/catalog"
)

// countedLoads is a catalog that counts the loads of tables.
type countedLoads struct {
	catalog.Catalog
	loads *atomic.Int32
}

func (c countedLoads) LoadTable(ctx context.Context, ident catalog.Ident) (*catalog.Table, error) {
	c.loads.Add(1)
	return c.Catalog.LoadTable(ctx, ident)
}

// An idle table with a short target lag leaves its room to the others, and costs no requests. It
// still gets its next record within that lag.
func TestIdleTableWithAShortLagStaysUnloaded(t *testing.T) {
	for _, others := range []int32{0, loadedTablesMax} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 2, false)
			offset(w)
			var loads atomic.Int32
			var loaded LoadedTables
			loaded.tables.Store(others)
			c := w.committer()
			c.cfg.Now, c.cfg.Catalog = time.Now, countedLoads{c.cfg.Catalog, &loads}
			l := sweep(t, c, LoopConfig{TargetLag: time.Second, Loaded: &loaded})
			time.Sleep(2 * unloadAfter)
			loads.Store(0)
			time.Sleep(time.Minute)
			synctest.Wait()
			if n := loads.Load(); n != 0 || loaded.tables.Load() != others || l.Behind(time.Now()) > 0 {
				t.Errorf("with %d others: %d loads in a minute, %d tables with metadata", others, n, loaded.tables.Load())
			}
			offset(w)
			time.Sleep(time.Second)
			synctest.Wait()
			if s, err := l.Status(); err != nil || s.Offsets.Marks[0].End != 4 {
				t.Errorf("with %d others, after a record: %+v, %v", others, s, err)
			}
		})
	}
}

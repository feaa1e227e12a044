package server

import (
	"errors"
	"strings"
	"testing"
	"time"

	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
)

// Shows that a follower that takes no entries is reported by name, though its broker is up.
func TestStatusNamesStuckReplica(t *testing.T) {
	t.Parallel()
	cfgs := threeOf(t, testConfig)
	d := faulty(&cfgs[2])
	ns := openNodes(t, cfgs)
	ns.topic(0, "t", 1, nil)
	ns.whole()
	// Writes to its journal take for ever, as on a disk that hangs.
	hang := make(chan struct{})
	t.Cleanup(func() { close(hang) })
	d.Load().Before(func(c disk.Call) {
		if c.Op == disk.OpWrite && strings.HasPrefix(c.Name, datadir.JournalDir) {
			<-hang
		}
	})
	l := ns.load("t")
	l.more(t, 20)
	until(t, "the status names it", func() error {
		for _, n := range ns.all {
			for _, p := range n.partitions.Problems(time.Now().Add(time.Minute)) {
				if strings.Contains(p.Cause, "replicas on broker 3") && strings.Contains(p.Cause, "t-0") {
					return nil
				}
			}
		}
		return errors.New("nobody does")
	})
	l.end(t)
}

package sim

import (
	"testing"
	"time"

	"tidewater/broker/coordinator/txn"
	"tidewater/recovery/restored"
)

// losing returns a shape with three brokers and transactions, modified by change. The cluster is
// lost every few seconds, and single brokers often cannot reach the bucket.
func losing(change func(*Shape)) *Shape {
	return transacting(func(s *Shape) {
		s.Length, s.CutOffEvery, s.TransferEvery = 20*time.Second, time.Second, 2*time.Second
		s.FenceEvery, s.RestoreEvery, s.UnreadShare = 3*time.Second, 3*time.Second, 3
		change(s)
	})
}

// deleting makes clients delete records often, including the markers that prove how a transaction
// ended.
func deleting(s *Shape) { s.DeleteEvery = 700 * time.Millisecond }

// A restore that keeps partial transactions ends each one the same way in all its partitions. It
// reports each committed transaction that is incomplete in the bucket.
func TestRestoreEndsTransactionsAlike(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("-seed selects a single history")
	}
	for seed := uint64(1); seed <= 10; seed++ {
		report(t, play(t, Config{Seed: seed, KeepPartial: true, Shape: losing(func(*Shape) {})}))
		report(t, play(t, Config{Seed: seed, KeepPartial: true, Shape: losing(deleting)}))
		if !testing.Short() {
			report(t, play(t, Config{Seed: 100 + seed, KeepPartial: true, Shape: losing(forgetful)}))
		}
	}
}

// forgetful makes most restores crash before their report is read.
func forgetful(s *Shape) { s.UnreadShare = 9 }

// Each case disables one step that a restore needs to end transactions correctly or report losses.
func TestPlantedRestoreFaults(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("-seed selects a single history")
	}
	for _, c := range []struct {
		name  string
		shape func(*Shape)
		fault restored.Fault
	}{
		{"markers sought in the newest segments only", func(*Shape) {}, restored.Fault{NewestMarkers: true}},
		{"partitions that lack records are not reported", func(*Shape) {}, restored.Fault{Unreported: true}},
		{"partitions that lack records are not reported, while records are deleted", deleting, restored.Fault{Unreported: true}},
		// A later restore finds most of these losses by itself, unless clients have deleted the
		// markers.
		{"losses of a restore that died are not reported", func(s *Shape) { deleting(s); s.UnreadShare = 5 }, restored.Fault{Forgotten: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			caught(t, seedsMax, Config{KeepPartial: true, Shape: losing(c.shape), Restore: c.fault},
				func(cfg *Config) { cfg.Restore = restored.Fault{} }, torn, abortedRead)
		})
	}
}

// The fault makes the coordinator delete old records without remembering which partitions their
// transactions wrote to.
func TestForgottenCommitsAreCaught(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("-seed selects a single history")
	}
	caught(t, seedsMax, Config{KeepPartial: true, Shape: losing(forgetful), Txns: txn.Fault{ForgetCommits: true}},
		func(cfg *Config) { cfg.Txns = txn.Fault{} }, torn)
}

package sim

import (
	"testing"
	"time"

	"tidewater/broker/bucket"
)

// A broker that has answered a promote acks again after a restart, until it has read the bucket.
func TestForgottenStopIsCaught(t *testing.T) {
	s := shape(func(s *Shape) { s.PromoteEvery, s.CrashIn, s.CrashShare = 3*time.Second, "handover", 8 })
	caught(t, 40, Config{Shape: s, Bucket: bucket.Fault{ForgetStop: true}}, func(c *Config) { c.Bucket = bucket.Fault{} }, handed)
}

// A failback reads only the entries that a journal knows to be committed. The producer learns of a
// commit earlier, so the last acked batches are missing.
func TestFailbackOfCommittedEntriesIsCaught(t *testing.T) {
	s := shape(func(s *Shape) {
		s.PromoteEvery, s.CutOffEvery, s.RestoreEvery, s.ZombieShare = 3*time.Second, 2*time.Second, 3*time.Second, 10
	})
	caught(t, 40, Config{Shape: s, FailbackCommitted: true}, func(c *Config) { c.FailbackCommitted = false }, saved)
}

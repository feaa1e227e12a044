package sim

import (
	"testing"
	"time"

	"tidewater/recovery/mount"
)

func mounting(s *Shape) { s.MountEvery, s.Length, s.Idle = time.Second, 4*time.Second, 0 }

// The release of a topic also ends its close, and a broker removes its replicas a moment after its
// view shows the release. In this seed, appends arrive in that moment. They must not be acked.
func TestReleasedTopicAcksNothing(t *testing.T) {
	r := play(t, Config{Seed: 2, Shape: shape(func(s *Shape) { mounting(s); s.ProduceEvery = 30 * time.Millisecond })})
	if report(t, r); r.Stats.Mounts == 0 {
		t.Error("the history has no mount")
	}
}

func TestPlantedMountFaults(t *testing.T) {
	clean := func(c *Config) { c.Mount = mount.Fault{} }
	// The newest records are in tail objects only, which a mount does not read.
	t.Run("release before the upload", func(t *testing.T) {
		caught(t, 20, Config{Shape: shape(mounting), Mount: mount.Fault{ReleaseUnstored: true}}, clean, mounted)
	})
	// A leader whose view lacks the close acks more records, after a pause of its producers.
	t.Run("stale leader confirms the close", func(t *testing.T) {
		s := three(func(s *Shape) { mounting(s); s.Partitions, s.ProduceEvery = 1, 1500*time.Millisecond })
		caught(t, 40, Config{Shape: s, Mount: mount.Fault{AnswerUnclosed: true}}, clean, mounted)
	})
	// The metadata in the bucket still have the topic, so a restore would make a second copy of it.
	t.Run("offer before the metadata", func(t *testing.T) {
		caught(t, 20, Config{Shape: shape(mounting), Mount: mount.Fault{OfferUnsaved: true}}, clean, oneCluster)
	})
	t.Run("claim of another cluster", func(t *testing.T) {
		caught(t, 20, Config{Shape: shape(mounting), Mount: mount.Fault{IgnoreClaim: true}}, clean, oneCluster)
	})
}

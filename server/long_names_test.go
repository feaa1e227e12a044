package server

import (
	"strings"
	"testing"
	"time"

	"tidewater/recovery/mount"
	"tidewater/tiering/archive"
)

// Topics with the longest names that Kafka allows, which differ only at their end, survive a
// restart, an unmount, a mount and a restore, and leave the bucket when they are deleted.
func TestLongestTopicNamesWorkOnDiskAndInTheBucket(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	n := openNode(t, cfg)
	stem := strings.Repeat("n", 248)
	a, b := stem+"a", stem+"b"
	for i, name := range []string{a, b} {
		n.topic(name, 1, tiered())
		n.fill(name, 0, 0, 3+i)
	}
	n.close()
	n = openNode(t, cfg)
	n.mustJob(mount.Request{Action: mount.Unmount, Topic: a})
	n.mustJob(mount.Request{Action: mount.Unmount, Topic: b})
	n.mustJob(mount.Request{Action: mount.Mount, Topic: b})
	n.mustHold(b, 0, 4)
	n.mustJob(mount.Request{Action: mount.Mount, Topic: a})
	id := n.controller.View().TopicByName(b).ID
	n.delete(b)
	until(t, "the deleted topic has left the bucket", func() error {
		_, err := (&archive.Reaper{Store: n.bucket.Store(), Layout: n.bucket.Layout()}).Run(t.Context(), -time.Hour)
		return unless(err == nil && len(w.objects("~"+id.String())) == 0, "it has objects")
	})
	n.untilInBucket()
	n.close()

	cfg = w.config()
	if _, err := Restore(t.Context(), cfg, takeOver, nil); err != nil {
		t.Fatal(err)
	}
	openNode(t, cfg).mustHold(a, 0, 3)
}

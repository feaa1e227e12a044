package server

import (
	"testing"
	"time"

	"tidewater/recovery/mount"
)

func TestConsoleShowsCostAndRecovery(t *testing.T) {
	cfg := newWorld(t).config()
	cfg.BucketPricesFile, cfg.RestoreWindow = writeToken(t, "currency: EUR\nper-gib-month: 1\nper-1000-puts: 5\n"), 72*time.Hour
	n := openNode(t, cfg)
	n.topic("t", 1, tiered())
	n.fill("t", 0, 0, 10)
	n.topic("scratch", 1, nil)
	n.topic("frozen", 1, map[string]string{"remote.storage.enable": "true", "remote.log.copy.disable": "true"})
	n.jobFails(mount.Request{Action: mount.Restore, Topic: "absent", As: "copy"})
	newBrowser(n).Await("/bucket", "Storage per month", "EUR at the rate since", "!Requests per month 0.00",
		"Restore window 3 days", "absent as copy restore failed", "never restored", "2 topics without tiering or uploads: frozen, scratch.")
}

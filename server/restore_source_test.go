package server

import (
	"errors"
	"strings"
	"testing"

	"tidewater/internal/objstore"
	"tidewater/recovery/offline"
	"tidewater/tiering/manifest"
)

// A restore next to a running cluster is refused, since it would fence that cluster. The error
// says what to do, and which topics would come back empty. Nothing happens to the cluster.
func TestRestoreSparesARunningCluster(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("t", 1, tiered())
	n.topic("plain", 1, nil)
	n.fill("t", 0, 0, 5)
	n.untilInBucket()
	_, err := Restore(t.Context(), w.config(), offline.RestoreOptions{}, nil)
	for _, want := range []string{n.ClusterID(), "may still be running", "--take-over", "not tiered come back empty: plain"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("no %q in: %v", want, err)
		}
	}
	if newest, err := manifest.NewestIncarnation(t.Context(), n.bucket.Store(), n.bucket.Layout()); err != nil || newest != 1 {
		t.Errorf("the newest incarnation is %d, %v", newest, err)
	}
	n.fill("t", 0, 5, 10)
	if _, report := w.restore(); len(report.Empty) != 1 || report.Empty[0] != "plain" {
		t.Errorf("topics that come back empty: %v", report.Empty)
	}
}

// A store that ignores If-None-Match cannot keep two clusters apart. No cluster begins there, none
// goes on there after its objects were copied to it, and none is restored from it.
func TestStoreWithoutConditionsIsRefused(t *testing.T) {
	w := newWorld(t)
	w.way.all(blind)
	refused(t, w.config(), objstore.ErrUnfit, "If-None-Match")
	w.way.set(nil)
	cfg := w.config()
	n := openNode(t, cfg)
	n.topic("t", 1, tiered())
	n.fill("t", 0, 0, 5)
	n.untilInBucket()
	n.close()
	w.way.all(blind)
	refused(t, cfg, objstore.ErrUnfit, "If-None-Match")
	restored := w.config()
	if _, err := Restore(t.Context(), restored, takeOver, nil); !errors.Is(err, objstore.ErrUnfit) {
		t.Errorf("restore from a store that ignores conditions: %v", err)
	}
	w.way.set(nil)
	if _, report := w.restore(); report.Incarnation != 2 {
		t.Errorf("the refused restore took an incarnation: this one is %d, want 2", report.Incarnation)
	}
}

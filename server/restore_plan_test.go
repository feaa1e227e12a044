package server

import (
	"os"
	"path/filepath"
	"testing"

	"tidewater/recovery/offline"
)

// A restore that was cut off before it wrote the identity left its plan. A
// broker that is then started on the directory begins a cluster of its own: it
// does not take the plan for its own past, whose records it would not find.
func TestPlanOfACutOffRestoreIsNoPast(t *testing.T) {
	t.Parallel()
	source := openNode(t, testConfig(t.TempDir()))
	source.topic("past", 1, nil)
	cfg := testConfig(t.TempDir())
	plan := offline.RestorePlan{Metadata: source.controller.View().EncodeWithSecrets(), NextProducerID: 5000}
	if err := plan.Save(cfg.DataDir); err != nil {
		t.Fatal(err)
	}
	n := openNode(t, cfg)
	if topic := n.controller.View().TopicByName("past"); topic != nil || n.plans.Restore != nil {
		t.Fatalf("a new cluster has topic %+v of a restore that did not happen", topic)
	}
	if _, err := os.Stat(filepath.Join(cfg.DataDir, offline.RestoreFile)); !os.IsNotExist(err) {
		t.Errorf("the plan is still there: %v", err)
	}
	n.topic("t", 1, nil)
	n.fill("t", 0, 0, 1)
}

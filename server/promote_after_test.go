package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/recovery/failover"
	"tidewater/recovery/offline"
	"tidewater/tiering/restore"
)

// The old cluster of a promote still serves reads. Shows that an ACL and a password can be revoked
// there, that this is not confirmed, and that nothing can be granted.
func TestStoppedSourceRevokesAccess(t *testing.T) {
	w := newSecretWorld(t)
	n := w.source(w.config(w.keys(firstKey)))
	steps := restore.Handover{Store: n.bucket.Store(), Layout: n.bucket.Layout()}
	if _, err := steps.Follow(t.Context(), restore.Step{}, restore.Step{Action: restore.Promote}); err != nil {
		t.Fatal(err)
	}
	until(t, "the source stops", func() error {
		return errors.Join(unless(n.bucket.Stopped(), "it has not"), billing(t, n.KafkaAddr(), "t"))
	})
	acls := n.controller.View().Rules().All()
	wantRefusal(t, n.controller.AlterACLs(t.Context(), nil, acls), "revoked on this cluster", "promoted cluster")
	err := n.controller.AlterACLs(t.Context(), acls, nil)
	if wantRefusal(t, err, "make the change on the promoted cluster"); strings.Contains(err.Error(), "cancel-promote") {
		t.Errorf("the promote cannot be canceled any more, but the error is: %v", err)
	}
	if err := billing(t, n.KafkaAddr(), "t"); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("without the ACL, billing gets %v", err)
	}
	gone, err := n.admin.AlterUserSCRAMs(t.Context(), []kadm.DeleteSCRAM{{User: "billing", Mechanism: kadm.ScramSha512}}, nil)
	if err != nil || !errors.Is(gone["billing"].Err, kerr.PolicyViolation) || !strings.Contains(gone["billing"].ErrMessage, "revoked on this cluster") {
		t.Errorf("delete the user: %+v, %v", gone, err)
	}
	if left := n.controller.View().Credentials(); len(left) > 0 {
		t.Errorf("%d passwords are left", len(left))
	}
}

// Shows that a promoted broker does not wait for ever for brokers that never join, and says what to
// do instead.
func TestPromotedBrokerStopsAddingReplicas(t *testing.T) {
	cfg := threeOf(t, newWorld(t).configIn)[0]
	cfg.Seeds = nil
	n := openNode(t, cfg)
	n.topic("t", 1, tiered())
	n.commitAt("g", "t", 0)
	n.gatherBrokers(&offline.Promotion{Replica: n.ClusterID(),
		Report: offline.PromoteReport{Brokers: 3, Promoted: time.Now().Add(-failover.SpreadFor - time.Minute), Restore: &offline.RestoreReport{}}})
	until(t, "the broker gives up for good", func() error {
		saved, err := os.ReadFile(filepath.Join(cfg.DataDir, offline.PromoteFile))
		return errors.Join(err, unless(strings.Contains(string(saved), `"spread"`), fmt.Sprintf("the file has %s", saved)))
	})
	if got := n.logged.count("tidewater partition replicas"); got != 1 {
		t.Errorf("the log has the remedy %d times", got)
	}
}

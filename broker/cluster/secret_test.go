package cluster

import (
	"bytes"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// All brokers of a cluster derive the same keys from its secret, also after a restart; other labels
// give other keys.
func TestBrokersShareKeys(t *testing.T) {
	inCluster(t, 3, func(w *world) {
		key := w.leader().c.DeriveKey("a")
		for _, n := range w.all() {
			if !bytes.Equal(n.c.DeriveKey("a"), key) || bytes.Equal(n.c.DeriveKey("b"), key) {
				t.Errorf("broker %d derives another key", n.id)
			}
		}
		for _, n := range w.all() {
			n.crash()
		}
		for _, n := range w.all() {
			n.start()
		}
		w.until("all are back", func() bool { return w.online() == 3 })
		for _, n := range w.all() {
			if !bytes.Equal(n.c.DeriveKey("a"), key) {
				t.Errorf("broker %d derives another key after a restart", n.id)
			}
		}
	})
}

// A cluster gets its secret when it is founded, and only one. Until then each process has keys of
// its own.
func TestClusterGetsOneSecret(t *testing.T) {
	c := open(t, vfs.NewCrashableMem(), &fakeRaft{})
	t.Cleanup(func() { _ = c.Close() })
	d := &leaderTasks{c: c}
	if err := d.step(t.Context()); err != nil || c.View().secret != nil {
		t.Fatalf("a secret before the cluster is founded: %v", err)
	}
	own := c.DeriveKey("a")
	if !bytes.Equal(own, c.DeriveKey("a")) {
		t.Error("the process's own key changes")
	}
	if err := c.Bootstrap(t.Context(), testIdentity, false); err != nil {
		t.Fatal(err)
	}
	if err := d.step(t.Context()); err != nil {
		t.Fatal(err)
	}
	shared := c.DeriveKey("a")
	if bytes.Equal(own, shared) || len(c.View().secret) != clusterSecretBytes {
		t.Error("the cluster has no secret")
	}
	if _, err := c.do(t.Context(), &CreateSecret{bytes.Repeat([]byte{1}, clusterSecretBytes)}); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(shared, c.DeriveKey("a")) {
		t.Error("a second secret replaces the first")
	}
	lasting := c.DeriveLastingKey("b")
	for range 2 {
		old := c.DeriveKey("a")
		if err := c.RotateSecret(t.Context()); err != nil || bytes.Equal(old, c.DeriveKey("a")) || !bytes.Equal(lasting, c.DeriveLastingKey("b")) {
			t.Errorf("a rotation must change all keys but the lasting ones: %v", err)
		}
	}
}

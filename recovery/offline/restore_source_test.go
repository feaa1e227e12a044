package offline

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/objstore"
	"tidewater/security/keyring"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// A restore that names an incarnation does not fence a later one that becomes complete after the
// first check.
func TestRestoreFencesOnlyTheIncarnationThatItNames(t *testing.T) {
	store, newest := objstore.NewMem(time.Now), manifest.Layout{ClusterID: [16]byte{1}}
	complete := func(reason manifest.Reason) {
		var err error
		newest, err = manifest.TakeIncarnation(t.Context(), store, newest, newest.Incarnation, reason, "other")
		check(t, err)
		m := manifest.Metadata{Header: newest.Header(), Number: 1, Blob: new(cluster.View).EncodeWithSecrets()}
		check(t, manifest.PutNew(t.Context(), store, newest.Metadata(1), m.AppendTo(nil)))
	}
	complete(manifest.ReasonCreate)
	r := restorer{store: store, cfg: RestoreConfig{
		RestoreOptions: RestoreOptions{TakeOver: true, Replaces: 1},
		Topics:         func([]byte) ([]restore.Topic, error) { return nil, nil },
		// The restore reads the keys after its first check.
		Keys: func() *keyring.Ring { complete(manifest.ReasonRestore); return nil },
		FenceTables: func(context.Context, objstore.Store, manifest.Layout, []byte) error {
			return errors.New("the tables are fenced")
		},
	}}
	var err error
	r.fs, err = disk.NewOS(t.TempDir(), slog.Default())
	check(t, err)
	if _, err := r.find(t.Context()); !errors.Is(err, restore.ErrOtherSource) {
		t.Errorf("the restore has gone on: %v", err)
	}
	if err := manifest.CheckRoot(t.Context(), store, newest); err != nil {
		t.Errorf("incarnation %d: %v", newest.Incarnation, err)
	}
}

// lostCluster is a bucket with an empty cluster at incarnation 1.
type lostCluster struct {
	*testing.T
	store  *objstore.Mem
	layout manifest.Layout
}

func newLostCluster(t *testing.T) lostCluster {
	store := objstore.NewMem(time.Now)
	l, err := manifest.TakeIncarnation(t.Context(), store, manifest.Layout{ClusterID: [16]byte{1}}, 0, manifest.ReasonCreate, "first")
	check(t, err)
	m := manifest.Metadata{Header: l.Header(), Number: 1, Blob: new(cluster.View).EncodeWithSecrets()}
	check(t, manifest.PutNew(t.Context(), store, l.Metadata(1), m.AppendTo(nil)))
	return lostCluster{t, store, l}
}

// restore runs a restore whose calls to the store pass a rule, which may be nil. The many calls of
// the bucket's probe do not count.
func (c lostCluster) restore(dir string, replaces uint32, rule func(objstore.Call) objstore.Effect) (*RestoreReport, error) {
	calls := int64(0)
	store := &objstore.Fault{Store: c.store, Rule: func(k objstore.Call) objstore.Effect {
		if rule == nil || !strings.Contains(k.Key, manifest.ClusterName(c.layout.ClusterID)) {
			return objstore.Effect{}
		}
		calls++
		k.Seq = calls
		return rule(k)
	}}
	return Restore(c.Context(), RestoreConfig{
		RestoreOptions: RestoreOptions{TakeOver: true, Replaces: replaces},
		Dirs:           datadir.Config{First: dir}, Store: store, ClusterID: c.layout.ClusterID,
		Topics:      func([]byte) ([]restore.Topic, error) { return nil, nil },
		Keys:        func() *keyring.Ring { return nil },
		FenceTables: func(context.Context, objstore.Store, manifest.Layout, []byte) error { return nil },
	})
}

// A second restore runs at each call of the first one. Both succeed only if one continues the
// other, and never if both name an incarnation.
func TestTwoRestoresDoNotBothSucceed(t *testing.T) {
	for _, replaces := range []uint32{0, 1} {
		for call, reached := int64(1), true; reached; call++ {
			c := newLostCluster(t)
			var second *RestoreReport
			var secondErr error
			reached = false
			first, err := c.restore(t.TempDir(), replaces, func(k objstore.Call) objstore.Effect {
				if k.Seq == call {
					reached = true
					second, secondErr = c.restore(t.TempDir(), replaces, nil)
				}
				return objstore.Effect{}
			})
			if reached && err == nil && secondErr == nil && (replaces != 0 || first.Source != second.Incarnation) {
				t.Errorf("--incarnation %d, call %d: incarnations %d and %d are restored", replaces, call, first.Incarnation, second.Incarnation)
			}
		}
	}
}

// A restore dies at each call. The same command then succeeds in the same directory. In another
// one it succeeds too, or fences nobody and names the incarnation with which it does.
func TestNamedRestoreCanBeRepeated(t *testing.T) {
	refusals := 0
	for call := int64(1); ; call++ {
		for _, sameDir := range []bool{true, false} {
			c, dir := newLostCluster(t), t.TempDir()
			if _, err := c.restore(dir, 1, func(k objstore.Call) objstore.Effect {
				if k.Seq >= call {
					return objstore.Effect{Err: objstore.ErrDenied}
				}
				return objstore.Effect{}
			}); err == nil {
				t.Logf("a new directory needs the new number after %d of %d calls", refusals, call-1)
				return
			}
			if !sameDir {
				dir = t.TempDir()
			}
			_, err := c.restore(dir, 1, nil)
			if !sameDir && err != nil && strings.Contains(err.Error(), "is at incarnation 2, not 1") {
				refusals++
				check(t, manifest.CheckRoot(t.Context(), c.store, c.layout.At(2)))
				_, err = c.restore(dir, 2, nil)
			}
			if err != nil {
				t.Fatalf("call %d, same directory %t: %v", call, sameDir, err)
			}
		}
	}
}

// A copy of a directory from before the end of its restore does not fence the restored cluster.
func TestCopiedDirectorySparesItsCluster(t *testing.T) {
	c, dir, copied := newLostCluster(t), t.TempDir(), t.TempDir()
	_, err := c.restore(dir, 1, func(k objstore.Call) objstore.Effect {
		if k.Write() && k.Key == c.layout.At(2).Metadata(1) {
			check(t, os.CopyFS(copied, os.DirFS(dir)))
		}
		return objstore.Effect{}
	})
	check(t, err)
	check(t, c.store.Put(t.Context(), c.layout.At(2).Tail(manifest.Series{Node: 1, Boot: 1}, 1), []byte("a broker runs")))
	if _, err := c.restore(copied, 1, nil); err == nil || !strings.Contains(err.Error(), "is at incarnation 2, not 1") {
		t.Errorf("the restore ends with %v", err)
	}
}

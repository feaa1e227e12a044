package server

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidewater/broker/bucket/moving"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/featurelevel"
	"tidewater/recovery/drill"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
	"tidewater/tiering/check"
	"tidewater/tiering/manifest"
)

// treeState returns the time of the last change of every file and folder below dir, and the
// checksums of the files. A folder's time also shows a file that was created and deleted again.
func treeState(t *testing.T, dir string) map[string]string {
	t.Helper()
	state := map[string]string{}
	if err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		var content []byte
		if !info.IsDir() {
			content, err = os.ReadFile(path)
		}
		state[path] = fmt.Sprint(info.ModTime(), manifest.CRC(content))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return state
}

// wantTooOld checks that each entrance returns one line of ErrTooOld, and does not change dir.
func wantTooOld(t *testing.T, dir string, entrances map[string]func() error) {
	t.Helper()
	for name, enter := range entrances {
		before := treeState(t, dir)
		if err := enter(); !errors.Is(err, featurelevel.ErrTooOld) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: got %v", name, err)
		}
		if !maps.Equal(before, treeState(t, dir)) {
			t.Errorf("%s has changed %s", name, dir)
		}
	}
}

// tryStart returns why a broker does not start.
func tryStart(t *testing.T, cfg Config) error {
	b, err := Open(t.Context(), cfg, slog.New(slog.DiscardHandler))
	if err == nil {
		err = b.Close()
	}
	return err
}

// lowerVersion gives a JSON object the version of the level below the lowest.
func lowerVersion(text []byte) []byte {
	return bytes.Replace(text, fmt.Append(nil, featurelevel.Min), fmt.Append(nil, featurelevel.Min-1), 1) // it is the first field
}

// lowerBucket makes the cluster of a stopped broker look like one of the level below the lowest. It
// changes the objects by which a process finds a cluster: roots, metadata and offers.
func lowerBucket(t *testing.T, n *node) {
	t.Helper()
	store, err := OpenStore(n.cfg)
	if err != nil {
		t.Fatal(err)
	}
	l := n.bucket.Layout()
	for _, prefix := range []string{l.RootPrefix(), l.MetadataPrefix(), l.UnmountedPrefix()} {
		page, err := store.List(t.Context(), prefix, "", 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range page.Objects {
			b, err := store.Get(t.Context(), o.Key, 0, -1)
			if bytes.HasPrefix(b, []byte("TW")) {
				binary.BigEndian.PutUint16(b[4:], featurelevel.Min-1)
				binary.BigEndian.PutUint16(b[6:], featurelevel.Min-1)
				binary.BigEndian.PutUint32(b[len(b)-4:], manifest.CRC(b[:len(b)-4]))
			} else {
				b = lowerVersion(b)
			}
			if err := errors.Join(err, store.Put(t.Context(), o.Key, b)); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestOldDataDirectoryIsRefusedUnchanged(t *testing.T) {
	w, ctx, quiet := newWorld(t), t.Context(), slog.New(slog.DiscardHandler)
	cfg := w.config()
	openNode(t, cfg).close()
	path := filepath.Join(cfg.DataDir, datadir.IdentityFile)
	text, err := os.ReadFile(path)
	if err := errors.Join(err, os.WriteFile(path, lowerVersion(text), 0o600)); err != nil {
		t.Fatal(err)
	}
	// A start finishes a staged promote before it opens the directory.
	staged := filepath.Join(cfg.DataDir, offline.PromoteDir)
	if err := errors.Join(os.Mkdir(staged, 0o700), os.WriteFile(filepath.Join(staged, offline.PromoteFile), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	replica, further := cfg, w.config()
	replica.Replica, further.MoreDataDirs = true, []string{cfg.DataDir}
	wantTooOld(t, cfg.DataDir, map[string]func() error{
		"broker":            func() error { return tryStart(t, cfg) },
		"read replica":      func() error { return tryStart(t, replica) },
		"further directory": func() error { return tryStart(t, further) },
		"restore":           func() error { _, err := Restore(ctx, cfg, takeOver, nil); return err },
		"failback":          func() error { _, err := Failback(ctx, cfg, quiet); return err },
		"recovery":          func() error { _, err := PlanRecovery(ctx, cfg, []int32{2}, quiet); return err },
		"cancel a recovery": func() error { return offline.CancelRecovery(cfg.DataDir) },
	})
}

func TestOldBucketIsRefusedUnchanged(t *testing.T) {
	w, ctx, quiet := newWorld(t), t.Context(), slog.New(slog.DiscardHandler)
	old := openNode(t, w.config())
	old.topic("t", 1, tiered())
	old.untilMetadataHas("t")
	old.close()
	lowerBucket(t, old)
	replica, withoutBucket := w.config(), testConfig(t.TempDir())
	replica.Replica = true
	openNode(t, withoutBucket).close()
	wantTooOld(t, w.dir, map[string]func() error{
		"new broker":                 func() error { return tryStart(t, w.config()) },
		"cluster that gets a bucket": func() error { return tryStart(t, w.configIn(withoutBucket.DataDir)) },
		"read replica":               func() error { return tryStart(t, replica) },
		"restore":                    func() error { _, err := Restore(ctx, w.config(), takeOver, nil); return err },
		"drill": func() error {
			// A drill has its errors in the report, as texts.
			r, err := Drill(ctx, w.config(), drill.Options{Dir: t.TempDir()}, quiet)
			if err == nil && len(r.Failures) == 1 && strings.Contains(r.Failures[0].Detail, featurelevel.ErrTooOld.Error()) {
				return featurelevel.ErrTooOld
			}
			return errors.Join(err, fmt.Errorf("report %+v", r))
		},
		"bucket check": func() error {
			audit, err := Audit(w.config())
			if err == nil {
				_, err = check.Check(ctx, audit, check.CheckOptions{Found: func(check.Finding) error { return nil }})
			}
			return err
		},
		"bucket move": func() error {
			buckets, err := OpenBuckets(w.config(), quiet)
			if err == nil {
				_, err = buckets.Move(ctx, moving.Options{To: strings.Replace(w.config().Bucket, "?", "/elsewhere?", 1)})
			}
			return err
		},
	})
}

// An earlier build can still add its cluster to the bucket of this one. A mount must not claim its
// topics, since no other cluster could mount them afterwards.
func TestOldOfferIsRefusedUnclaimed(t *testing.T) {
	w := newWorld(t)
	old, n := openNode(t, w.config()), openNode(t, w.config())
	old.topic("t", 1, tiered())
	if _, err := runJob(t, old.mounts, mount.Request{Action: mount.Unmount, Topic: "t"}); err != nil {
		t.Fatal(err)
	}
	old.close()
	lowerBucket(t, old)
	before := w.objects(old.ClusterID())
	n.jobFails(mount.Request{Action: mount.Mount, Topic: "t"}, featurelevel.ErrTooOld.Error())
	// The old cluster stops neither the list of offers nor a broker with an empty directory.
	if offers := n.mustJob(mount.Request{Action: mount.List}).Offers; len(offers) > 0 {
		t.Errorf("the list has %v", offers)
	}
	if err := tryStart(t, w.config()); err != nil {
		t.Errorf("start a new broker: %v", err)
	}
	if after := w.objects(old.ClusterID()); len(before) == 0 || len(after) != len(before) {
		t.Errorf("the old cluster had the objects %v, and has %v", before, after)
	}
}

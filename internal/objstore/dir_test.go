package objstore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fastDir is a Dir that does not wait for the disk.
func fastDir(t *testing.T) *Dir {
	return &Dir{path: t.TempDir(), sync: func(*os.File) error { return nil }}
}

// An object gets its name only after its bytes are synced, and a write returns only after all its
// folders are. If any sync fails, the write fails, and its repetition syncs everything.
func TestDirSyncsBytesThenNames(t *testing.T) {
	for failAt := 1; failAt <= 4; failAt++ {
		d := fastDir(t)
		var synced []string
		d.sync = func(f *os.File) error {
			name, _ := filepath.Rel(d.path, f.Name())
			if strings.HasPrefix(name, tempDir) {
				name = "bytes"
			}
			_, err := d.Head(t.Context(), "a/b/k")
			if synced = append(synced, name); len(synced) <= failAt && (err == nil) == (name == "bytes") {
				t.Errorf("at the sync of %s, a head returns %v", name, err)
			}
			if len(synced) == failAt {
				return syscall.EIO
			}
			return nil
		}
		if err := d.PutIfAbsent(t.Context(), "a/b/k", []byte("x")); !errors.Is(err, ErrUnavailable) {
			t.Fatalf("sync %d fails, and the write returns %v", failAt, err)
		}
		if err := d.PutIfAbsent(t.Context(), "a/b/k", []byte("x")); errors.Is(err, ErrExists) != (failAt > 1) {
			t.Fatalf("sync %d failed, and the repetition returns %v", failAt, err)
		}
		check(t, d.Delete(t.Context(), "a/b/k"))
		if want := []string{"bytes", "a/b", "a", ".", "a/b"}; !slices.Equal(synced[failAt:], want) {
			t.Fatalf("repetition and delete synced %q, want %q", synced[failAt:], want)
		}
		if left, _ := filepath.Glob(d.path + "/*/*"); len(left) > 0 {
			t.Fatalf("%q are left", left)
		}
	}
}

// Lists equal those of Mem for any prefix, start and size, with names that sort before and after
// the slash, and with empty folders.
func TestDirListsAsMemDoes(t *testing.T) {
	d, m, random := fastDir(t), NewMem(time.Now), rand.New(rand.NewPCG(1, 2))
	names := []string{"a", "a-", "a.b", "a0", "b"}
	var keys []string
	for range 120 {
		key := ""
		for range random.IntN(3) {
			key += names[random.IntN(len(names))] + "/"
		}
		check(t, os.MkdirAll(filepath.Join(d.path, key, fmt.Sprint("a!", random.IntN(9))), 0o700))
		key += names[random.IntN(len(names))] + ".k"
		keys = append(keys, key)
		check(t, errors.Join(d.Put(t.Context(), key, nil), m.Put(t.Context(), key, nil)))
	}
	part := func() string {
		key := keys[random.IntN(len(keys))] + "/"
		return key[:random.IntN(len(key)+1)]
	}
	for range 2000 {
		prefix, after, most := part(), part(), random.IntN(6)
		got, err := d.List(t.Context(), prefix, after, most)
		check(t, err)
		want, _ := m.List(t.Context(), prefix, after, most)
		if got.More != want.More || !slices.EqualFunc(got.Objects, want.Objects, func(a, b Info) bool { return a.Key == b.Key }) {
			t.Fatalf("%d keys with prefix %q after %q: %v, want %v", most, prefix, after, got, want)
		}
	}
}

// Clients of the catalog choose keys. None reads, lists, writes or deletes outside the directory.
func TestDirKeysStayInside(t *testing.T) {
	outside := t.TempDir()
	d := OpenDir(filepath.Join(outside, "store"))
	check(t, errors.Join(os.Mkdir(d.path, 0o700), os.WriteFile(outside+"/secret", []byte("s"), 0o600), os.Symlink(outside, d.path+"/link")))
	for _, dir := range []string{"../", "a/../../", outside + "/", "link/", tempDir + "/"} {
		if _, err := d.Get(t.Context(), dir+"secret", 0, -1); err == nil {
			t.Errorf("read in %s", dir)
		}
		if page, _ := d.List(t.Context(), dir, "", 0); len(page.Objects) > 0 {
			t.Errorf("listed %v", page)
		}
		if err := d.Put(t.Context(), dir+"secret", nil); err == nil {
			t.Errorf("wrote in %s", dir)
		}
		_ = d.Delete(t.Context(), dir+"secret")
	}
	if text, err := os.ReadFile(outside + "/secret"); err != nil || string(text) != "s" {
		t.Fatalf("the file outside has %q: %v", text, err)
	}
}

// A file system that is not mounted is no empty store, and nothing is written in its place.
func TestMissingDirIsNotEmpty(t *testing.T) {
	d := OpenDir(filepath.Join(t.TempDir(), "store"))
	_, errGet := d.Get(t.Context(), "k", 0, -1)
	_, errList := d.List(t.Context(), "", "", 0)
	_, errNow := d.Now(t.Context())
	for _, err := range []error{d.Put(t.Context(), "k", nil), d.Delete(t.Context(), "k"), errGet, errList, errNow} {
		if !errors.Is(err, ErrDenied) || errors.Is(err, ErrNotFound) || errors.Is(err, ErrDeleteRefused) {
			t.Errorf("got %v", err)
		}
	}
}

// A delete removes a folder that has become empty while others write to it. No object is lost.
func TestDirWritesWhileFoldersAreRemoved(t *testing.T) {
	d := fastDir(t)
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			key := fmt.Sprint("a/b/c/", i)
			for range 200 {
				err := d.PutIfAbsent(t.Context(), key, nil)
				if errors.Is(err, ErrUnavailable) {
					continue // it lost nameTries races in a row
				}
				page, errList := d.List(t.Context(), "a/", "", 0)
				listed := slices.ContainsFunc(page.Objects, func(o Info) bool { return o.Key == key })
				if err := errors.Join(err, errList, d.Delete(t.Context(), key)); err != nil || !listed {
					t.Errorf("%s: listed: %t, %v", key, listed, err)
					return
				}
			}
		})
	}
	wg.Wait()
}

// A link that an NFS client repeats finds its own file, and counts as the winner.
func TestDirRepeatedLinkWins(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	check(t, err)
	defer root.Close()
	check(t, root.WriteFile("temp", nil, 0o600))
	for range 2 {
		if created, err := giveName(root, "temp", "a/k", false); err != nil || !created {
			t.Fatal(created, err)
		}
	}
}

func TestDirRemovesOnlyOldTemporaryFiles(t *testing.T) {
	d := fastDir(t)
	temp, old := filepath.Join(d.path, tempDir), time.Now().Add(-2*tempAgeMax)
	check(t, errors.Join(os.Mkdir(temp, 0o700), os.WriteFile(temp+"/old", nil, 0o600),
		os.WriteFile(temp+"/new", nil, 0o600), os.Chtimes(temp+"/old", old, old)))
	_, err := d.Now(t.Context())
	check(t, err)
	if left, _ := filepath.Glob(temp + "/*"); !slices.Equal(left, []string{temp + "/new"}) {
		t.Fatalf("%q are left", left)
	}
}

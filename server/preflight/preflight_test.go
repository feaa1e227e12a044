package preflight

import (
	"context"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/objstore"
)

// want fails unless the first finding of a check has the status, and a remedy if it needs one.
func want(t *testing.T, found []Finding, check string, status Status) {
	t.Helper()
	i := slices.IndexFunc(found, func(f Finding) bool { return f.Check == check })
	if i < 0 || found[i].Status != status || (found[i].Remedy != "") != (status == Warning || status == Failed) {
		t.Errorf("want %s for %q, got %+v", status, check, found)
	}
}

// changedDisk is a real directory with other answers.
type changedDisk struct {
	disk.FS
	free int64
	full bool
}

func (d changedDisk) Free() (int64, error)  { return d.free, nil }
func (d changedDisk) Total() (int64, error) { return 1 << 40, nil }
func (d changedDisk) Direct() bool          { return false }

func (d changedDisk) Create(name string) (disk.File, error) {
	if d.full {
		return nil, disk.ErrFull
	}
	return d.FS.Create(name)
}

func TestDiskFaultsAreFoundAndNothingIsLeft(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	check := func(dir string, d changedDisk) []Finding {
		return Disk{Dir: dir, TightBytes: func(int64) int64 { return 48 << 30 }, Open: func(dir string) (_ disk.FS, err error) {
			d.FS, err = disk.NewOS(dir, slog.New(slog.DiscardHandler))
			return d, err
		}}.Check()
	}
	found := check(filepath.Join(dir, "new", "data"), changedDisk{free: 49 << 30})
	want(t, found, "directory", OK)
	want(t, found, "free space", OK)
	want(t, found, "direct I/O", Warning)
	want(t, check(dir, changedDisk{free: 47 << 30}), "free space", Warning)
	want(t, check(dir, changedDisk{full: true}), "sync", Failed)
	want(t, check(file, changedDisk{}), "directory", Failed)
	want(t, check(filepath.Join(file, "data"), changedDisk{}), "directory", Failed)
	if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
		t.Errorf("the directory has %v, want only the file; %v", left, err)
	}
}

func machine(files map[string]string) fs.FS {
	root := fstest.MapFS{}
	for name, text := range files {
		root[name] = &fstest.MapFile{Data: []byte(text + "\n")}
	}
	return root
}

func TestMemoryIsTheLowestLimit(t *testing.T) {
	for name, files := range map[string]map[string]string{
		"machine":   {"proc/meminfo": "MemTotal:        1048576 kB\nMemFree: 1 kB"},
		"container": {"proc/self/cgroup": "0::/", "sys/fs/cgroup/memory.max": "1073741824"},
		"parent":    {"proc/self/cgroup": "0::/a/b", "sys/fs/cgroup/a/b/memory.max": "max", "sys/fs/cgroup/a/memory.max": "1073741824"},
		"version 1": {"proc/self/cgroup": "5:cpu:/\n4:memory:/a", "sys/fs/cgroup/memory/a/memory.limit_in_bytes": "1073741824"},
	} {
		t.Run(name, func(t *testing.T) {
			if files["proc/meminfo"] == "" {
				files["proc/meminfo"] = "MemTotal: 99999999 kB"
			}
			want(t, []Finding{Memory(machine(files), 1<<30)}, "memory", OK)
			want(t, []Finding{Memory(machine(files), 1<<30-1)}, "memory", Warning)
			want(t, []Finding{Memory(machine(files), 1<<30+1)}, "memory", Failed)
		})
	}
	want(t, []Finding{Memory(machine(nil), 1)}, "memory", Skipped)
}

func TestPortsAndAddresses(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	want(t, Ports(machine(nil), []Address{{"kafka-addr", l.Addr().String()}}), "port", Failed)
	want(t, Ports(machine(nil), []Address{{"kafka-addr", "127.0.0.1:0"}}), "port", OK)
	want(t, Names(t.Context(), []Address{{"kafka-advertised", "0.0.0.0:9092"}}), "address", Warning)
	want(t, Names(t.Context(), []Address{{"seeds", "not a name:1"}}), "address", Warning)
	root := machine(map[string]string{"proc/sys/net/ipv4/ip_local_port_range": "32768\t60999",
		"proc/sys/net/ipv4/ip_local_reserved_ports": "33145,40000-40010"})
	for port, is := range map[int]bool{9092: false, 33145: false, 33146: true, 40010: false, 40011: true, 61000: false} {
		if ephemeral(root, port) != is {
			t.Errorf("port %d: ephemeral is %t", port, !is)
		}
	}
}

// careless ignores the condition of a write.
type careless struct{ objstore.Store }

func (c careless) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return c.Put(ctx, key, body)
}

// Each fault of a bucket is found, and the check writes only below its own name.
func TestBucketFaultsAreFound(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	for name, c := range map[string]struct {
		refuse             objstore.Op
		with               error
		careless, readOnly bool
		skew               time.Duration
		check              string
		status             Status
	}{
		"fit":           {check: "bucket delete", status: OK},
		"no list":       {refuse: objstore.OpList, with: objstore.ErrDenied, check: "bucket read", status: Failed},
		"no read":       {refuse: objstore.OpGet, with: objstore.ErrDenied, readOnly: true, check: "bucket read", status: Failed},
		"no write":      {refuse: objstore.OpPutIfAbsent, with: objstore.ErrDenied, check: "bucket write", status: Failed},
		"immutable":     {refuse: objstore.OpDelete, with: objstore.ErrDeleteRefused, check: "bucket delete", status: Warning},
		"no conditions": {careless: true, check: "bucket write", status: Failed},
		"replica":       {readOnly: true, check: "bucket write", status: Skipped},
		"ahead":         {skew: time.Minute, check: "bucket clock", status: Warning},
		"behind":        {skew: -time.Minute, check: "bucket clock", status: Warning},
	} {
		t.Run(name, func(t *testing.T) {
			mem := objstore.NewMem(func() time.Time { return now.Add(c.skew) })
			for _, key := range []string{"default/root", "probe/other/0"} {
				if err := mem.Put(t.Context(), key, []byte("data")); err != nil {
					t.Fatal(err)
				}
			}
			store := &objstore.Fault{Store: mem, Rule: func(call objstore.Call) (e objstore.Effect) {
				if call.Write() && (c.readOnly || !strings.HasPrefix(call.Key, "probe/check-")) {
					t.Errorf("the check changes the bucket: %+v", call)
				}
				if call.Op == c.refuse {
					e.Err = c.with
				}
				return e
			}}
			if c.careless {
				store.Store = careless{mem}
			}
			want(t, Bucket{Store: store, Prefix: "default/", ReadOnly: c.readOnly, Now: func() time.Time { return now }}.Check(t.Context()), c.check, c.status)
			if page, _ := mem.List(t.Context(), "", "", 100); len(page.Objects) != 2 && c.refuse != objstore.OpDelete {
				t.Errorf("the bucket has %v, want the two objects from before", page.Objects)
			}
		})
	}
}

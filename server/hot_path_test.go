package server

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// untilArchived waits until the bucket has all records of all tiered topics in segments.
func (n *node) untilArchived() {
	n.t.Helper()
	until(n.t, "all is archived", func() error {
		for _, h := range n.partitions.All() {
			if o, _ := h.Marks(); h.Tiered() && o.Archived < o.LogEnd {
				return errors.Join(n.seal(), fmt.Errorf("%s: %+v", h.Name(), o))
			}
		}
		return nil
	})
}

// A disk has freed all that it may. Whatever error the bucket then has, the broker starts, serves
// groups, transactions and schemas, and deletes topics. A fence still stops its start.
func TestHotPathNeedsNoBucket(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	n.topic("table", 1, withTable())
	n.commitAt("g", "t", 0)
	n.addSchema("first", 100, `"string"`)
	endTransaction(t, n.beginWith("app", "t", "first"), kgo.TryCommit)
	n.untilArchived()
	n.untilMetadataHas("table") // the restore at the end needs it
	if freed, err := n.partitions.FreeSegments(t.Context(), n.dirs[0], 1<<40); freed != 0 || err != nil {
		t.Fatalf("%d bytes of internal topics were freed, %v", freed, err)
	}
	n.close()

	unknown := errors.New("store answers 400")
	for i, c := range []struct{ reads, writes error }{{objstore.ErrUnavailable, objstore.ErrUnavailable}, {unknown, unknown}, {nil, unknown}} {
		var healed atomic.Bool
		cfg.store = func(s objstore.Store) objstore.Store {
			return &objstore.Fault{Store: s, Rule: func(call objstore.Call) (e objstore.Effect) {
				if e.Err = c.reads; call.Write() {
					e.Err = c.writes
				}
				if healed.Load() {
					e.Err = nil
				}
				return e
			}}
		}
		n = openNode(t, cfg)
		until(t, "the group has its offset", func() error { return n.committed("g", "t", int64(i)) })
		n.commitAt("g", "t", int64(i+1))
		n.topic("new", 1, tiered())
		endTransaction(t, n.beginWith("app", "new", "last"), kgo.TryCommit)
		n.addSchema(fmt.Sprint("subject", i), 100, `"string"`)
		n.delete("new")
		n.topic("rows", 1, withTable())
		n.fill("rows", 0, 0, 1)
		n.setProps("rows", map[string]string{"tidewater.iceberg.allow.incomplete": "true"})
		n.delete("rows")
		healed.Store(true)
		until(t, "the broker uses the bucket again", func() error { return unless(n.bucket.Connected(), "not yet") })
		n.close()
		healed.Store(false)
	}
	if _, err := Restore(t.Context(), w.config(), takeOver, nil); err != nil {
		t.Fatal(err)
	}
	refused(t, cfg, manifest.ErrFenced)
}

// outageDisk is a disk of 64 MiB. Once it has a capacity, the folders of partitions may take that
// much before an outage frees segments.
type outageDisk struct {
	*disk.OS
	capacity *atomic.Int64
}

// Total implements disk.FS.
func (outageDisk) Total() (int64, error) { return 64 << 20, nil }

// Free implements disk.FS.
func (d outageDisk) Free() (int64, error) {
	total, _ := d.Total()
	if d.capacity.Load() == 0 {
		return total, nil
	}
	return replicas.SpareBytes(total) + d.capacity.Load() - partitionBytes(d.Root()), nil
}

func partitionBytes(dir string) int64 {
	return disk.DirBytes(filepath.Join(dir, datadir.PartitionsDir))
}

// checkedSegmentBytes is above the size from which an outageDisk checks a segment.
const checkedSegmentBytes = 700 << 10

// withCheckedSegments returns a broker whose topic t has three checked segments of one record each.
func withCheckedSegments(w *world) (_ *node, capacity *atomic.Int64) {
	cfg, capacity := w.config(), new(atomic.Int64)
	cfg.disk = func(below disk.FS) disk.FS { return outageDisk{below.(*disk.OS), capacity} }
	n := openNode(w.t, cfg)
	n.topic("t", 1, slowTiered())
	for range 3 {
		n.addLargeRecord()
		n.untilArchived()
	}
	until(w.t, "the segments are checked", func() error { return unless(n.checkedBytes() >= 3*checkedSegmentBytes, "not yet") })
	return n, capacity
}

func (n *node) addLargeRecord() {
	batch := batchOf(n.t, nil, make([]byte, checkedSegmentBytes))
	until(n.t, "the partition takes records", func() error {
		_, err := n.part("t").Offsets()
		return err
	})
	n.produce("t", 0, batch) // it is appended even if the answer is a timeout
}

func (n *node) checkedBytes() float64 { return n.values("data_dir_checked_bytes")[n.cfg.DataDir] }

// In an outage a disk frees checked segments, as few as it needs, also after a restart.
func TestOutageFreesCheckedSegments(t *testing.T) {
	w := newWorld(t)
	n, capacity := withCheckedSegments(w)
	n.close()
	w.way.all(hung)
	n = openNode(t, n.cfg)
	for _, want := range []record.Offset{1, 2} {
		capacity.Store(partitionBytes(n.cfg.DataDir) - checkedSegmentBytes/2)
		until(t, "a segment is freed", func() error { return unless(n.dirs[0].Freed() >= int64(want)*checkedSegmentBytes, "not yet") })
		if o, _ := n.part("t").Marks(); o.LocalLogStart != want {
			t.Fatalf("the disk has the log from %d on, want %d", o.LocalLogStart, want)
		}
	}
	n.addLargeRecord()
	until(t, "the status has a forecast", func() error {
		found := fmt.Sprint(n.bucket.Problems(time.Now().Add(time.Hour)))
		return unless(strings.Contains(found, "the disk of "+n.cfg.DataDir+" lasts"), found)
	})
	w.way.set(nil)
	until(t, "the log reads as before", func() error {
		values, err := n.read("t", 0, 0)
		return errors.Join(err, unless(len(values) == 4 && n.bucket.Connected(), "it does not"))
	})
}

// Checks end when the bucket lacks an object, and when the cluster is fenced. A restart in an
// outage does not bring them back.
func TestChecksOfSegmentsAreRevoked(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*world, *node){
		"fence": func(w *world, n *node) {
			n.flush()
			if _, err := Restore(w.t.Context(), w.config(), takeOver, nil); err != nil {
				w.t.Fatal(err)
			}
			until(w.t, "the cluster is fenced", func() error { return unless(n.bucket.Fenced(), "not yet") })
		},
		"fence at a start": func(w *world, n *node) {
			n.flush()
			n.close()
			if _, err := Restore(w.t.Context(), w.config(), takeOver, nil); err != nil {
				w.t.Fatal(err)
			}
			refused(w.t, n.cfg, manifest.ErrFenced)
		},
		"lost objects": func(w *world, n *node) {
			w.way.set(func(r *http.Request) mishap { // or the leader would upload them again
				if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, ".segment") {
					return busy
				}
				return pass
			})
			_ = filepath.WalkDir(w.dir, func(path string, _ os.DirEntry, _ error) error {
				if strings.HasSuffix(path, ".segment") {
					return os.Remove(path)
				}
				return nil
			})
			if freed, err := n.partitions.FreeSegments(w.t.Context(), n.dirs[0], 1); freed > 0 || err == nil {
				w.t.Fatalf("%d bytes were freed, %v", freed, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			n, _ := withCheckedSegments(w)
			event(w, n)
			n.close()
			text, err := os.ReadFile(filepath.Join(n.cfg.DataDir, datadir.CheckedFile))
			if !errors.Is(err, os.ErrNotExist) && !strings.Contains(string(text), `"partitions":{}`) {
				t.Errorf("the next start would find %s, %v", text, err)
			}
		})
	}
}

// Two of three disks are full. The third broker refuses records, which would take their last space.
// Groups still commit.
func TestFullMajorityKeepsSpaceForGroups(t *testing.T) {
	t.Parallel()
	cfgs := threeOf(t, testConfig)
	disks := []*atomic.Int64{small(&cfgs[0], 100<<30), small(&cfgs[1], 100<<30)}
	ns := openNodes(t, cfgs)
	ns.topic(2, "t", 1, nil)
	n := ns.all[2]
	answers := func(want error) func() error {
		return func() error {
			got := code(n.produce("t", 0, batchOf(t, nil, []byte("a"))).ErrorCode)
			return unless(errors.Is(got, want), fmt.Sprint(got))
		}
	}
	for _, free := range disks {
		free.Store(1)
	}
	until(t, "the broker with space leads, and refuses records", answers(kerr.KafkaStorageError))
	until(t, "a group commits", func() error { return n.commitOffset("g", "t", 1) })
	disks[0].Store(100)
	until(t, "a majority has space", func() error { return n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr() })
}

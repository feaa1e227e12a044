package offline

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/cluster"
	"tidewater/broker/log/journal"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// savedFolder is the folder of the failbacks in this test, and crashesPerPoint the number of
// outcomes of a power cut that it tries at each point.
const savedFolder, crashesPerPoint = "failback-1", 8

// ownValues are the values that only the stopped broker has, by the file that must get them. The
// first file takes two writes.
var ownValues = map[string][]string{
	savedFolder + "/records/t.jsonl":           {"a", strings.Repeat("b", textBufferBytes), "c"},
	savedFolder + "/records/undecided/t.jsonl": {"open"},
	savedFolder + "/schemas.jsonl":             {"schema"},
}

// saveOwnValues saves the logs of a broker that has ownValues in its journal.
func saveOwnValues(t *testing.T, to disk.FS, others ...stoppedReplica) error {
	topics := []*cluster.Topic{{Name: "t", ID: record.TopicID{1}}, {Name: schemasTopic, ID: record.TopicID{2}}}
	s := newSaver(to, &datadir.Identity{}, nil, &FailbackReport{Version: failbackVersion, Folder: savedFolder})
	for i, files := range [][]string{{"/records/t.jsonl", "/records/undecided/t.jsonl"}, {"/schemas.jsonl"}} {
		g := &journal.Group{ID: record.PartitionID{Topic: topics[i].ID, Partition: 1}}
		for _, file := range files {
			for _, value := range ownValues[savedFolder+file] {
				var b record.Builder
				if value == "open" {
					b.Transactional, b.Producer = true, &record.Producer{ID: 7}
				}
				b.Add(0, nil, []byte(value))
				batch, err := b.Build(record.Offset(len(g.Entries)))
				check(t, err)
				g.Entries = append(g.Entries, raftpb.Entry{Index: uint64(len(g.Entries) + 1), Data: batch})
			}
		}
		s.replicas[g.ID.Topic] = []stoppedReplica{{fs: disk.NewMem(0), group: g}}
	}
	for _, r := range others {
		s.replicas[r.group.ID.Topic] = append(s.replicas[r.group.ID.Topic], r)
	}
	return s.saveAll(t.Context(), topics)
}

func readWhole(from disk.FS, name string) ([]byte, error) {
	f, err := from.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	text := disk.Alloc(int(disk.RoundUp(size)))
	if _, err := f.ReadAt(text, 0); err != nil && err != io.EOF {
		return nil, err
	}
	return text[:size], nil
}

// checkSaved returns an error unless a disk has a report whose files have exactly ownValues. It is
// fs.ErrNotExist only if there is no report.
func checkSaved(from disk.FS) error {
	text, err := readWhole(from, savedFolder+"/"+failbackReportFile)
	if err != nil {
		return err
	}
	var report FailbackReport
	if err := json.Unmarshal(text, &report); err != nil {
		return fmt.Errorf("read the report: %w", err)
	}
	got := map[string][]string{}
	for _, f := range report.Files {
		if text, err = readWhole(from, f.Path); err != nil {
			return fmt.Errorf("the report names a file that cannot be read: %v", err)
		}
		for line := range bytes.Lines(text) {
			var r SavedRecord
			if err := json.Unmarshal(line, &r); err != nil {
				return fmt.Errorf("read %s: %w", f.Path, err)
			}
			got[f.Path] = append(got[f.Path], string(r.Value))
		}
	}
	if !maps.EqualFunc(got, ownValues, slices.Equal) {
		return fmt.Errorf("the files of the report have %.10q", got)
	}
	return nil
}

// The power fails at each change of the disk while a failback saves records, and while it does so
// again. Shows that a report names only complete files, that the next failback saves everything,
// and that everything is durable before the broker's files move.
func TestSavedRecordsSurviveACrashAtEveryWrite(t *testing.T) {
	rng, mem, points := rand.New(rand.NewPCG(1, 2)), disk.NewMem(0), 0
	wantDurable := func(saved *disk.Mem) {
		if err := checkSaved(saved.CrashClone(rng)); err != nil {
			t.Fatalf("crash point %d, after a failback that succeeded: %v", points, err)
		}
	}
	watched := disk.NewFault(mem)
	watched.Before(func(c disk.Call) {
		if !c.Changes() {
			return
		}
		points++
		var left *disk.Mem
		for range crashesPerPoint {
			left = mem.CrashClone(rng)
			if err := checkSaved(left); err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.Fatalf("crash point %d, before %s %s: %v", points, c.Op, c.Name, err)
			}
		}
		check(t, saveOwnValues(t, left))
		wantDurable(left)
	})
	// The second run is that of a failback whose first run died before it moved the journal.
	for range 2 {
		check(t, saveOwnValues(t, watched))
		wantDurable(mem)
	}
	t.Logf("crash points: %d, each with %d outcomes", points, crashesPerPoint)
}

// Shows that a failback reports a disk that fails at any one change, and leaves no report that
// names an incomplete file.
func TestFailbackReportsEveryDiskError(t *testing.T) {
	for point := 1; ; point++ {
		mem, changes := disk.NewMem(0), 0
		failing := disk.NewFault(mem)
		failing.Add(disk.Rule{Err: disk.ErrFull, When: func(c disk.Call) bool {
			if c.Changes() {
				changes++
			}
			return c.Changes() && changes == point
		}})
		err := saveOwnValues(t, failing)
		if changes < point {
			check(t, err)
			t.Logf("failed calls: %d", point-1)
			return
		}
		if left := checkSaved(mem); !errors.Is(err, disk.ErrFull) || left != nil && !errors.Is(left, fs.ErrNotExist) {
			t.Fatalf("change %d fails: the failback returns %v, and the check of its files %v", point, err, left)
		}
	}
}

// Shows that a failback names a replica that it cannot read, and saves the later partitions and
// topics.
func TestUnreadableReplicaStopsOnlyItself(t *testing.T) {
	mem, damaged := disk.NewMem(0), &journal.Group{ID: record.PartitionID{Topic: record.TopicID{1}}}
	damaged.Mark.Index, damaged.Mark.Data = 1, []byte("damaged")
	check(t, saveOwnValues(t, mem, stoppedReplica{fs: disk.NewMem(0), group: damaged}))
	check(t, checkSaved(mem))
	text, err := readWhole(mem, savedFolder+"/"+failbackReportFile)
	var report FailbackReport
	check(t, errors.Join(err, json.Unmarshal(text, &report)))
	if len(report.Unread) != 1 || !strings.HasPrefix(report.Unread[0], "t-0: read mark") {
		t.Errorf("the report names %q as unread, want t-0 and its mark", report.Unread)
	}
}

func TestLongTopicNamesLeaveRoomForTheFilesOfAReplay(t *testing.T) {
	long := strings.Repeat("x", 248)
	a, b := savedFileName(&cluster.Topic{Name: long + "a", ID: record.TopicID{1}}), savedFileName(&cluster.Topic{Name: long + "b", ID: record.TopicID{2}})
	if a == b || len(a+".replayed.new-4294967295") > 255 {
		t.Errorf("the files are %s and %s", a, b)
	}
}

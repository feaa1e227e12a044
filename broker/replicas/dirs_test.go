package replicas

import (
	"fmt"
	"strings"
	"testing"

	"tidewater/broker/log/journal"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// A new replica goes where it has the most room to itself.
func TestPlaceGoesByRoom(t *testing.T) {
	t.Parallel()
	room := func(bytes int64) *Dir {
		return &Dir{Path: fmt.Sprint(bytes), Disk: roomy{bytes: bytes}}
	}
	for _, c := range []struct {
		room []int64
		want string
	}{{[]int64{100, 100}, "[6 6]"}, {[]int64{300, 100}, "[9 3]"}, {[]int64{0, 100}, "[0 12]"}, {[]int64{0, 0}, "[12 0]"}} {
		ds, err := newDirs([]*Dir{room(c.room[0] << 30), room(c.room[1] << 30)}, make([][]journal.Group, 2))
		if err != nil {
			t.Fatal(err)
		}
		for p := range int32(12) {
			id := record.PartitionID{Topic: record.TopicID{1}, Partition: p}
			if d := ds.place(id); d != ds.place(id) || d != ds.of(id) {
				t.Error("a replica moves")
			}
		}
		if got := fmt.Sprint([]int{ds.Replicas(ds.all[0]), ds.Replicas(ds.all[1])}); got != c.want {
			t.Errorf("room %v: replicas %s, want %s", c.room, got, c.want)
		}
	}
}

// roomy is a disk with so many bytes free.
type roomy struct {
	disk.FS
	bytes int64
}

func (r roomy) Free() (int64, error) { return r.bytes, nil }

// A group in two journals is not taken for either.
func TestGroupInTwoDirectoriesIsRefused(t *testing.T) {
	t.Parallel()
	g := journal.Group{ID: record.PartitionID{Topic: record.TopicID{1}}}
	_, err := newDirs([]*Dir{{Path: "/a"}, {Path: "/b"}}, [][]journal.Group{{g}, {g}})
	if err == nil || !strings.Contains(err.Error(), "/a") || !strings.Contains(err.Error(), "/b") {
		t.Error(err)
	}
}

// A directory that was named before the replica came is where it is placed, whatever
// room the others have, and the next replica of the partition goes by room again.
func TestReplicaIsPlacedWhereItWasAskedFor(t *testing.T) {
	t.Parallel()
	small := &Dir{Path: "small", Disk: roomy{bytes: 1 << 20}}
	ds, err := newDirs([]*Dir{{Path: "large", Disk: roomy{bytes: 1 << 40}}, small}, make([][]journal.Group, 2))
	if err != nil {
		t.Fatal(err)
	}
	ds.wish(movedID, small)
	if d := ds.place(movedID); d != small || ds.of(movedID) != small {
		t.Errorf("it is placed in %s", d.Path)
	}
	ds.move(movedID, nil)
	if d := ds.place(movedID); d == small {
		t.Errorf("the next one is placed in %s", d.Path)
	}
}

package restore_test

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// A topic that is deleted after a restore leaves no records in the bucket, also where
// a page of the new incarnation names the segments of the old one.
func TestDeletedTopicOfARestoredCluster(t *testing.T) {
	c := grown(t)
	plan := run(t, c, "on")
	p := plan.Partitions[0]
	log := archivetest.NewAt(p.FloorTerm+1, p.End, p.LogStart)
	a := archive.NewPartition(archive.Config{Store: c.Mem, Dir: p.Dir, Source: log, Name: "1-2", EntriesMax: 2, KeepManifests: 1})
	for range 8 {
		log.Append(3, 1)
		log.Roll()
		_, err := a.RunOnce(t.Context())
		must(t, err)
	}
	must(t, archive.MarkDeleted(t.Context(), c.Mem, plan.Layout, p.Dir.Topic, p.Dir.ID.Topic))
	c.Clock = c.Clock.Add(time.Hour)
	_, err := (&archive.Reaper{Store: c.Mem, Layout: plan.Layout}).Run(t.Context(), time.Minute)
	must(t, err)
	page, err := c.Mem.List(t.Context(), "", "", 0)
	must(t, err)
	for _, o := range page.Objects {
		if strings.HasSuffix(o.Key, ".segment") {
			t.Errorf("%s is left", o.Key)
		}
	}
}

// A damaged segment keeps a partition from being archived and its broker starts again;
// what is deleted then does not come back with a restore.
func TestDeletedRecordsStayDeletedBesideRot(t *testing.T) {
	c := grown(t)
	c.Logs[0].Roll()
	c.Logs[0].Rot(545)
	c.Boot(c.Mem)
	c.Logs[0].Trim(300)
	for range 3 {
		c.Clock = c.Clock.Add(time.Second)
		if c.Set.RunOnce(t.Context()) == nil || c.Tails.RunOnce(t.Context()) == nil {
			t.Fatal("rot was archived")
		}
	}
	if p := run(t, c, "on").Partitions[0]; p.LogStart != 300 || p.End != 600 {
		t.Fatalf("restored from %d to %d, want 300 to 600", p.LogStart, p.End)
	}
}

// noDeletes is a store whose deletes do not arrive.
type noDeletes struct{ objstore.Store }

func (noDeletes) Delete(context.Context, ...string) error { return objstore.ErrUnavailable }

// A cluster that has begun to delete a topic may continue after a restore has fenced it. So a
// restore to a past time names the topic's segments as missing, although they still exist.
func TestRestoreDoesNotRelyOnATopicThatIsBeingDeleted(t *testing.T) {
	c := withWindow(t, time.Hour)
	c.Fill(0, 9)
	c.Logs[0].Roll()
	c.Step()
	at := c.Clock
	must(t, archive.MarkDeleted(t.Context(), c.Mem, c.Layout, c.Topic, c.ID))
	reaper := &archive.Reaper{Store: noDeletes{c.Mem}, Layout: c.Layout}
	if _, err := reaper.Run(t.Context(), 0); err == nil {
		t.Fatal("the deletion has ended")
	}
	p, err := restoreAt(t, c, c.Mem, at)
	must(t, err)
	m := manifest.NewReader(c.Mem, p.Dir)
	must(t, m.Load(t.Context()))
	for _, e := range m.Current().Entries {
		if strings.HasPrefix(e.Key, c.Layout.Prefix()) {
			t.Errorf("the restored log needs %s", e.Key)
		}
	}
}

// A bucket move gives all objects a new time. A time in an incarnation whose points have expired is
// refused all the same, and does not get the last state of the incarnation before.
func TestExpiredTimeIsRefusedAfterABucketMove(t *testing.T) {
	c := withWindow(t, time.Hour)
	c.Fill(0, 9)
	c.Step()
	l := run(t, c, "second").Layout
	at := c.Clock.Add(10 * time.Second)
	c.Clock = c.Clock.Add(2 * time.Hour)
	point := manifest.Point{Header: l.Header(), Created: c.Clock.UnixMilli(), Metadata: 1}
	must(t, manifest.PutNew(t.Context(), c.Mem, l.Point(uint64(point.Created)), point.AppendTo(nil)))
	root, err := c.Mem.Get(t.Context(), l.Root(l.Incarnation), 0, -1)
	must(t, err)
	must(t, c.Mem.Put(t.Context(), l.Root(l.Incarnation), root))
	if m, err := restore.FindPointInTime(t.Context(), c.Mem, l, at); err == nil {
		t.Errorf("the time belongs to incarnation %d", m.Source.Incarnation)
	}
}

// A time in an incarnation that has run and has no points left is refused. The points of the one
// before it describe a state that the operator may have abandoned.
func TestTimeInAnIncarnationWithoutPointsIsRefused(t *testing.T) {
	c := withWindow(t, time.Hour)
	c.Fill(0, 9)
	c.Step()
	l := run(t, c, "second").Layout
	_, err := manifest.ClaimSeries(t.Context(), c.Mem, l, 1, 1, "broker")
	must(t, err)
	if m, err := restore.FindPointInTime(t.Context(), c.Mem, l, c.Clock.Add(time.Minute)); err == nil {
		t.Errorf("the time belongs to incarnation %d", m.Source.Incarnation)
	}
}

// The tiering of a topic is switched off, a successor takes over, and tiering is switched on again
// within the grace period. Shows that the old objects go and the new ones stay, also after further
// restores. The old ones stay only for a restore that has gone back to them.
func TestDiscardedObjectsGoAlthoughTheTopicIsTieredAgain(t *testing.T) {
	for _, then := range []string{"nothing", "restore", "failed restore", "restore to the past"} {
		t.Run(then, func(t *testing.T) {
			c := withWindow(t, time.Hour)
			c.Fill(0, 9)
			c.Logs[0].Roll()
			c.Step()
			at, old := c.Clock, c.Logs[0].Bytes(0, 27)
			c.Clock = c.Clock.Add(10 * time.Second)
			off := config(c, "off")
			off.Discarded, off.Topics = off.Topics, func([]byte) ([]restore.Topic, error) { return nil, nil }
			plan, err := restore.Run(t.Context(), off)
			must(t, err)

			log := archivetest.NewAt(1, 0, 0)
			log.Append(3, 1)
			log.Roll()
			dir := manifest.Dir{Layout: plan.Layout, Topic: c.Topic, ID: record.PartitionID{Topic: c.ID}}
			_, err = archive.NewPartition(archive.Config{Store: c.Mem, Dir: dir, Source: log, Name: "1-2"}).RunOnce(t.Context())
			must(t, err)
			p := restore.Partition{Dir: dir, End: log.Marks().HighWatermark}
			want := log.Bytes(0, p.End)
			switch then {
			case "restore to the past":
				p, err = restoreAt(t, c, c.Mem, at)
				must(t, err)
				want = old
			case "failed restore":
				failing := config(c, "failing")
				failing.Discarded = func([]byte) ([]restore.Topic, error) { return nil, objstore.ErrUnavailable } // one of the last steps
				if _, err := restore.Run(t.Context(), failing); err == nil {
					t.Fatal("the restore has succeeded")
				}
				fallthrough
			case "restore":
				p = run(t, c, "again").Partitions[0]
			}

			c.Clock = c.Clock.Add(2 * time.Minute)
			_, err = (&archive.Reaper{Store: c.Mem, Layout: p.Dir.Layout}).Run(t.Context(), time.Minute)
			must(t, err)
			left, err := manifest.HasTopic(t.Context(), c.Mem, c.Layout, manifest.TopicFolder(c.Topic, c.ID))
			must(t, err)
			if left != (then == "restore to the past") {
				t.Errorf("the first incarnation has objects of the topic: %v", left)
			}
			if !bytes.Equal(read(t, c, p), want) {
				t.Error("the log has other records")
			}
		})
	}
}

// The tiering of a topic is switched off, and a partial restore follows before the objects are
// gone. The successor deletes them. It keeps the folder if the source has used it again after the
// restore point, also after a further restore.
func TestPartialRestoreFinishesTheDeletionOfDiscardedObjects(t *testing.T) {
	stays := map[string]bool{"chosen": false, "left out": false, "past time": false, "tiered again": true, "unmounted": true, "kept": true}
	for name, stay := range stays {
		t.Run(name, func(t *testing.T) {
			c := withWindow(t, time.Hour)
			c.Fill(0, 9)
			c.Logs[0].Roll()
			c.Step()
			// The metadata is "off" for a topic whose tiering is off, "none" without it, or else its name.
			topic := []restore.Topic{{Name: c.Topic, ID: c.ID, Partitions: 1}}
			cfg := config(c, "partial")
			cfg.Topics = func(blob []byte) ([]restore.Topic, error) {
				return map[string][]restore.Topic{c.Topic: topic}[string(blob)], nil
			}
			cfg.Discarded = func(blob []byte) ([]restore.Topic, error) {
				return map[string][]restore.Topic{"off": topic}[string(blob)], nil
			}
			whole := cfg
			save := func(blob string) *manifest.Metadata {
				m, err := manifest.NewestMetadata(t.Context(), c.Mem, c.Layout)
				must(t, err)
				m.Number, m.Blob = m.Number+1, []byte(blob)
				must(t, manifest.PutNew(t.Context(), c.Mem, c.Layout.Metadata(m.Number), m.AppendTo(nil)))
				return m
			}
			past := &restore.PointInTime{Source: c.Layout, Metadata: save("off")}
			switch name {
			case "chosen":
				cfg.Edit = func(blob []byte) ([]byte, error) { return blob, nil }
			case "left out":
				cfg.Edit = func([]byte) ([]byte, error) { return []byte("none"), nil }
			case "past time":
				cfg.At = past
			case "tiered again":
				cfg.At = past
				save(c.Topic)
			case "kept": // tiered again, and then deleted without its objects
				cfg.At = past
				save(c.Topic)
				save("none")
			case "unmounted":
				cfg.At = past
				save("none")
				must(t, c.Mem.Put(t.Context(), c.Layout.Offer(c.Topic, c.ID), []byte("{}")))
			}
			for _, cfg := range []restore.Config{cfg, whole} {
				plan, err := restore.Run(t.Context(), cfg)
				must(t, err)
				// Nothing goes within the grace period.
				for _, grace := range []time.Duration{time.Hour, time.Minute} {
					c.Clock = c.Clock.Add(2 * time.Minute)
					_, err = (&archive.Reaper{Store: c.Mem, Layout: plan.Layout}).Run(t.Context(), grace)
					must(t, err)
					left, err := manifest.HasTopic(t.Context(), c.Mem, c.Layout, manifest.TopicFolder(c.Topic, c.ID))
					must(t, err)
					if first := plan.Layout.Incarnation == 2; left != (stay || first && grace == time.Hour) {
						t.Fatalf("incarnation %d, grace %v: the first incarnation has objects of the topic: %v", plan.Layout.Incarnation, grace, left)
					}
				}
			}
		})
	}
}

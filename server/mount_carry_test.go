package server

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/recovery/mount"
	"tidewater/schema"
	"tidewater/tiering/archive"
	"tidewater/transform/api"
)

// addSchema gives a node's registry a schema with an id.
func (n *node) addSchema(subject string, id int, text string) {
	n.t.Helper()
	v := schema.CarriedVersion{Version: schema.Version{Subject: subject, Version: 1, ID: id, Schema: schema.Schema{Text: text}}}
	until(n.t, "the schema is added", func() error {
		_, err := n.schemas.Carry(n.t.Context(), schema.CarryRequest{Versions: []schema.CarriedVersion{v}})
		return err
	})
}

// A mount refuses a topic whose schema id stands for another schema, and leaves it to other
// clusters. Where it succeeds, the schemas and the groups' offsets come along.
func TestMountBringsSchemasAndOffsets(t *testing.T) {
	w := newWorld(t)
	source, other := openNode(t, w.config()), openNode(t, w.config())
	source.addSchema("com.example.Name", 1, `"string"`)
	source.addSchema("com.example.Count", 2, `"long"`)
	other.addSchema("people-value", 1, `"int"`)
	source.topic("t", 1, tiered())
	source.produce("t", 0, batchOf(t, nil, []byte{0, 0, 0, 0, 1, 2, 'a'}))
	source.produce("t", 0, batchOf(t, nil, []byte{0, 0, 0, 0, 2, 2}))
	source.commitAt("g", "t", 1)
	source.mustJob(mount.Request{Action: mount.Unmount, Topic: "t"})

	other.jobFails(mount.Request{Action: mount.Mount, Topic: "t"}, "in this cluster: 1.", "--ignore-schema-conflicts")
	source.mustJob(mount.Request{Action: mount.Mount, Topic: "t", As: "u", Configs: map[string]string{"remote.storage.enable": "True"}})
	source.wantCommitted("g", "u", 1)
	source.mustJob(mount.Request{Action: mount.Unmount, Topic: "u"})

	other.mustJob(mount.Request{Action: mount.Mount, Topic: "u", IgnoreSchemaConflicts: true})
	other.wantCommitted("g", "u", 1)
	for path, want := range map[string]string{"/schemas/ids/1": "int", "/schemas/ids/2": "long"} {
		if a, err := other.schemas.Get(t.Context(), path); err != nil || !strings.Contains(string(a.Body), want) {
			t.Errorf("%s: %s, %v", path, a.Body, err)
		}
	}
	if left := w.objects("unmounting/"); len(left) > 0 {
		t.Errorf("the unmounts have left %v", left)
	}
}

// A missing segment does not keep the rest of a topic from being unmounted.
func TestUnmountGoesOnWithoutASegment(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.addSchema("t-value", 1, `"string"`)
	n.topic("t", 1, tiered())
	n.fill("t", 0, 0, 10)
	n.mustJob(mount.Request{Action: mount.Unmount, Topic: "t"})
	n.mustJob(mount.Request{Action: mount.Mount, Topic: "t"})
	for _, file := range w.objects(".segment") {
		if !strings.Contains(file, schema.Topic) {
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
		}
	}
	n.mustJob(mount.Request{Action: mount.Unmount, Topic: "t"})
}

// A restored topic has the offsets that its groups had at that time, or at its deletion. When its
// records have left the bucket, the restore fails and creates nothing.
func TestRestoredTopicBringsItsOffsets(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	// No segment is sealed by age, so the only one is the one that the broker saves after the deletion.
	n.topic("t", 1, map[string]string{"remote.storage.enable": "true"})
	n.fill("t", 0, 0, 10)
	n.commitAt("g", "t", 4)
	n.commitAt("ahead", "t", 99)
	_, at := n.point()
	n.commitAt("g", "t", 8)
	n.mustJob(mount.Request{Action: mount.Restore, Topic: "t", As: "before", At: at})
	n.wantCommitted("g", "before", 4)
	n.wantCommitted("ahead", "before", 10)

	n.delete("t")
	n.untilInBucket() // with the records that delete the offsets
	n.mustJob(mount.Request{Action: mount.Restore, Topic: "t", As: "undeleted"})
	n.wantCommitted("g", "undeleted", 8)

	// The broker stores the topic's newest records as a segment. That must not race with the deletion.
	// An empty manifest may be older, so wait for one that names the segment.
	until(t, "a manifest of the deleted topic has a segment", func() error {
		return unless(slices.ContainsFunc(w.objectsWith(".segment"), func(file string) bool {
			return strings.Contains(file, "/t~") && strings.Contains(file, "/manifest/")
		}), "none has")
	})
	until(t, "the topic has left the bucket", func() error {
		gone, err := (&archive.Reaper{Store: n.bucket.Store(), Layout: n.bucket.Layout()}).Run(t.Context(), -time.Hour)
		return unless(err == nil && len(gone) == 1, "it is not marked")
	})
	for _, file := range w.objects("/tail/") { // by then they are retired, too
		if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
	}
	n.jobFails(mount.Request{Action: mount.Restore, Topic: "t", As: "late"}, "none of its 10 records")
	if n.controller.View().TopicByName("late") != nil {
		t.Error("the late restore has created a topic")
	}
}

// The position of a transform belongs to its own input. No client could delete a copy of it, and it
// would never expire.
func TestNewTopicGetsNoPositionOfATransform(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	n.topic("in", 1, tiered())
	n.fill("in", 0, 0, 3)
	transformsAt(t, n, "upper").deploy(upperScript, "", api.Deployment{})
	n.commitAt("g", "in", 1)
	_, at := n.point()
	restored := n.mustJob(mount.Request{Action: mount.Restore, Topic: "in", As: "restored", At: at})
	n.mustJob(mount.Request{Action: mount.Unmount, Topic: "in"})
	for _, r := range []mount.Result{restored, n.mustJob(mount.Request{Action: mount.Mount, Topic: "in", As: "mounted"})} {
		if !slices.Contains(r.Notes, "groups that continue at their old offsets: g") {
			t.Errorf("%s: %q", r.Topic, r.Notes)
		}
	}
}

package server

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"tidewater/recovery/mount"
	"tidewater/transform/api"
)

// A pipeline repeats its deploy with --from earliest. The position stays when the dead-letter topic
// was deleted, and when the input was deleted and restored, or unmounted and mounted.
func TestTransformKeepsItsPositionWhenTopicsReturn(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("in", 1, tieredOnly)
	x := transformsAt(t, n, "upper")
	sent := 0
	deployAndSend := func() {
		t.Helper()
		x.deploy(upperScript, "earliest", api.Deployment{DeadLetter: "bad"})
		x.do(api.Resume, "")
		want := numbered(t, n.client, 0, sent, sent+2)
		sent += 2
		x.untilDone()
		x.do(api.Pause, "") // its last transaction has ended then
		wantOutput(t, n, "out", 0, want)
	}
	bringBack := func(action mount.Action) {
		t.Helper()
		if notes := fmt.Sprint(n.mustJob(mount.Request{Action: action, Topic: "in"}).Notes); !strings.Contains(notes, fmt.Sprint("input back, at 0:", sent)) {
			t.Fatalf("%s: %s", action, notes)
		}
		n.client.PurgeTopicsFromClient("in") // the topic has a new id
	}
	deployAndSend()
	n.delete("bad")
	deployAndSend()

	n.mustJob(mount.Request{Action: mount.Unmount, Topic: "in"})
	bringBack(mount.Mount)
	deployAndSend()

	// The restore comes so soon that the bucket has the deletion of the offsets, but no newer point.
	n.point()
	points := n.bucket.Layout().PointPrefix()
	w.way.set(func(r *http.Request) mishap {
		if r.Method == http.MethodPut && (strings.Contains(r.URL.Path, points) || strings.Contains(r.URL.Path, n.bucket.Layout().PastMetadataPrefix())) {
			return busy
		}
		return pass
	})
	n.delete("in")
	until(t, "the newest records are uploaded", func() error { return n.bucket.UploadTail(t.Context()) })
	bringBack(mount.Restore)
	w.way.set(nil)
	deployAndSend()
}

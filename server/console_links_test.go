package server

import (
	"net/http"
	"testing"

	"tidewater/link/api"
)

func TestConsoleShowsLinks(t *testing.T) {
	t.Parallel()
	source, create := linkSource(t)
	n := openNode(t, testConfig(t.TempDir()))
	b := newBrowser(n)
	b.Want("/links", "", http.StatusOK, "There is no link")
	b.Want("/link?name=old", "", http.StatusBadRequest, "there is no link old")

	source.topic("taken", 1, nil)
	n.topic("taken", 1, nil)
	n.mustLink(create)
	n.untilMirrored("t", 0, 10)
	b.Await("/links", "1 mirroring 1 skipped 0 0 s", "taken: this cluster has another topic")
	b.Want("/topics/t/partitions", "", http.StatusOK, " mirror ", "Settings Link ")
	b.Want("/topics/taken/partitions", "", http.StatusOK, "! mirror ", "!Settings Link ")

	n.mustLink(api.Request{Verb: api.Pause, Topics: []string{"t"}})
	source.fill("t", 0, 10, 13)
	b.Await("/link?name=old", "Offsets left to copy 3", "t paused 3", "taken skipped")
	b.Await("/link?name=old&state=paused", "t paused 3", "!taken skipped")
}

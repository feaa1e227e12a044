package server

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/link/api"
	sourceclient "tidewater/link/source"
)

func TestLinkGivesAGroupItsLastCommitAtTheSource(t *testing.T) {
	t.Parallel()
	source, create := linkSource(t)
	n := openNode(t, testConfig(t.TempDir()))
	n.mustLink(create)
	n.untilMirrored("t", 0, 10)
	commit := func(at *node, offset int64) {
		until(t, "the group commits", func() error {
			return at.admin.CommitAllOffsets(t.Context(), "g", kadm.Offsets{"t": {0: {Topic: "t", At: offset, LeaderEpoch: -1}}})
		})
	}
	fetch := func() (int64, error) {
		resp, err := (&kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{{Group: "g", MemberEpoch: -1,
			Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", TopicID: n.idOf("t").Topic, Partitions: []int32{0}}}}}}).
			RequestWith(t.Context(), n.client.SeedBrokers()[0])
		if err == nil {
			err = kerr.ErrorForCode(resp.Groups[0].ErrorCode)
		}
		if err != nil {
			return 0, err
		}
		return resp.Groups[0].Topics[0].Partitions[0].Offset, nil
	}
	want := func(want int64) {
		t.Helper()
		var got int64
		until(t, "OffsetFetch succeeds", func() (err error) { got, err = fetch(); return err })
		if got != want {
			t.Fatalf("the group continues at %d, want %d", got, want)
		}
	}
	want(-1)
	if source.controller.View().TopicByName(cluster.ConsumerOffsetsTopic) != nil {
		t.Error("the link has made the source create a topic")
	}
	for _, offset := range []int64{7, 4} {
		commit(source, offset)
		want(offset)
	}
	commit(source, 12)
	if got, err := fetch(); !errors.Is(err, kerr.CoordinatorLoadInProgress) {
		t.Fatalf("a group that is ahead of the mirror gets %d, %v", got, err)
	}
	source.fill("t", 0, 10, 12)
	want(12)
	n.mustLink(api.Request{Verb: api.Cutover, Topics: []string{"t"}, Move: api.MoveFlags{TimeoutMs: patience.Milliseconds(), Force: true}})
	n.untilLinkShows("t cut-over")
	commit(source, 9) // it may refer to another record
	want(12)
	commit(n, 3)
	want(3)
}

func TestFirstLinkWaitsForTheCoordinatorsThatItCreates(t *testing.T) {
	t.Parallel()
	source, create := linkSource(t)
	source.commitAt("g", "t", 20)
	n := openNode(t, testConfig(t.TempDir()))
	n.mustLink(create)
	var notes []string
	until(t, "the link reports on its groups", func() error {
		notes = n.mustLink(api.Request{Verb: api.Describe}).Links[0].Notes
		return unless(strings.Contains(strings.Join(notes, " "), "groups"), "no note")
	})
	if !strings.Contains(strings.Join(notes, " "), "groups that are ahead") {
		t.Errorf("the first notes are %q", notes)
	}
}

func TestLinkClientCannotWrite(t *testing.T) {
	t.Parallel()
	_, create := linkSource(t)
	for _, writes := range []bool{false, true} {
		from, err := sourceclient.Open(sourceclient.Config{Brokers: create.Spec.Source, Writes: writes})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := from.SeedBrokers()[0].Request(t.Context(), kmsg.NewPtrInitProducerIDRequest()); (err == nil) != writes {
			t.Errorf("writes is %v: %v", writes, err)
		}
		from.Close()
	}
}

func TestLinkFindsASchemaBeforeItsNextPoll(t *testing.T) {
	t.Parallel()
	source, create := linkSource(t)
	theirs := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		a, _ := source.schemas.Get(r.Context(), r.RequestURI)
		w.WriteHeader(a.Status)
		_, _ = w.Write(a.Body)
	}))
	defer theirs.Close()
	n := openNode(t, testConfig(t.TempDir()))
	create.Spec.Registry = theirs.URL
	n.mustLink(create)
	want := func(at *node, status int, method, path, body string) {
		t.Helper()
		got := 0
		until(t, "the registry answers", func() error {
			a, err := at.schemas.Do(t.Context(), method, path, []byte(body))
			got = a.Status
			return errors.Join(err, unless(got == status || got < http.StatusInternalServerError, a.Message()))
		})
		if got != status {
			t.Fatalf("%s %s: status %d, want %d", method, path, got, status)
		}
	}
	want(n, http.StatusNotFound, "GET", "/schemas/ids/1/sources", "")
	want(source, http.StatusOK, "POST", "/subjects/s/versions", `{"schema":"\"int\""}`)
	want(n, http.StatusOK, "GET", "/schemas/ids/1/sources", "")
	want(n, http.StatusUnprocessableEntity, "POST", "/subjects/local/versions", `{"schema":"\"long\""}`)
	n.mustLink(api.Request{Verb: api.Pause})
	want(n, http.StatusInternalServerError, "GET", "/schemas/ids/2/sources", "") // so a table waits
	want(n, http.StatusNotFound, "GET", "/schemas/ids/1/other", "")              // needs no source
}

package integration

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/testwait"
	"tidewater/test/testclient"
)

// The check returns the registry's answer for a pasted schema, and registers nothing.
func TestConsoleChecksASchema(t *testing.T) {
	t.Parallel()
	n := start(t)
	record := func(fields string) string { return `{"type":"record","name":"P","fields":[` + fields + `]}` }
	testclient.Until(t, "the schema is registered", func() error {
		r, err := http.Post("http://"+n.RegistryAddr()+"/subjects/a%2Fb/versions",
			"application/json", strings.NewReader(fmt.Sprintf(`{"schema":%q}`, record(""))))
		if err != nil {
			return err
		}
		defer r.Body.Close()
		return testclient.Shows(r.StatusCode, "", http.StatusOK)
	})
	b, path := n.browser(), "/schema/check?subject=a%2Fb"
	form := func(text string) string { return "schema=" + url.QueryEscape(text) }
	b.Want(path, "", http.StatusOK, "Edit version 1", "compatibility: backward")
	b.Want(path, form(record(`{"name":"cents","type":"long","default":0}`)), http.StatusOK, "is compatible")
	b.Want(path, form(record(`{"name":"cents","type":"long"}`)), http.StatusOK, "is not compatible", "cents: ", "compared with version 1", "!errorType")
	b.Want(path, form("{not a schema"), http.StatusUnprocessableEntity, "{not a schema", "!is compatible")
	b.Want(path, form(strings.Repeat("x", 2<<20)), http.StatusBadRequest, "at most 1 MiB")
	b.Want("/schema/check?subject=absent", "", http.StatusNotFound)
	b.Want("/schema?subject=a%2Fb", "", http.StatusOK, "Version 1", "!Version 2")
}

// A consumer that has read all of a transaction commits the offset of its marker.
func TestConsoleDoesNotBlameAGroupForMarkers(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	client, _ := testclient.Open(t, n.KafkaAddr(), kgo.TransactionalID("x"), kgo.TransactionTimeout(testwait.Max))
	write := func() {
		if err := testclient.Transact(t.Context(), client, "t", 1, "v", kgo.TryCommit); err != nil {
			t.Fatal(err)
		}
	}
	write()
	testclient.Until(t, "the offset is committed", func() error { return n.CommitOffset("g", "t", 1) })
	b := n.browser()
	b.Await("/group?id=g", "behind by markers", "!lags because")
	write()
	b.Await("/group?id=g", "lags because the group has no members", "!behind by markers")
}

// Browsers that do not read their downloads keep no turn for reading, not even those of their own
// person.
func TestStalledDownloadsKeepNoReadTurn(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	for range 16 { // far more than the sockets take
		if err := n.Client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: bytes.Repeat([]byte(rand.Text()), 30_000)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	for _, from := range []string{"127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4"} { // as many people as there are turns
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
		client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: dialer.DialContext}}
		r, err := client.Get("http://" + n.AdminAddr() + "/topics/t/messages/download")
		if err != nil || r.StatusCode != http.StatusOK {
			t.Fatalf("download from %s: %v, %v", from, r, err)
		}
		defer r.Body.Close()
	}
	n.browser().Want("/topics/t/messages/0/3", "", http.StatusOK)
}

func TestConsoleSortsTopicsAndShowsChosenFields(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("narrow", 1, nil)
	n.topic("wide", 2, nil)
	b := n.browser()
	for by, wideFirst := range map[string]bool{"": false, "-topic": true, "partitions": false, "-partitions": true} {
		status, page := b.Do("/topics?sort="+by, "")
		if status != http.StatusOK || (strings.Index(page, " wide ") < strings.Index(page, " narrow ")) != wideFirst {
			t.Errorf("sorted by %q: status %d: %s", by, status, page)
		}
	}
	if err := n.Client.ProduceSync(t.Context(), &kgo.Record{Topic: "narrow", Value: []byte(`{"id": 7, "to": {"city": "<Oslo>"}}`)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	b.Await("/topics/narrow/messages?columns=to.city,absent,id", "Key to.city absent id Value", `none "<Oslo>" – 7 `)
}

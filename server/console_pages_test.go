package server

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/recovery/mount"
)

// The check returns the registry's answer for a pasted schema, and registers nothing.
func TestConsoleChecksASchema(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.AdminAddr, cfg.RegistryAddr = "127.0.0.1:0", "127.0.0.1:0"
	n := openNode(t, cfg)
	record := func(fields string) string { return `{"type":"record","name":"P","fields":[` + fields + `]}` }
	until(t, "the schema is registered", func() error {
		r, err := http.Post("http://"+n.directory.Addr("registry")+"/subjects/a%2Fb/versions",
			"application/json", strings.NewReader(fmt.Sprintf(`{"schema":%q}`, record(""))))
		if err != nil {
			return err
		}
		defer r.Body.Close()
		return shows(r.StatusCode, "", http.StatusOK)
	})
	b, path := newBrowser(n), "/schema/check?subject=a%2Fb"
	form := func(text string) string { return "schema=" + url.QueryEscape(text) }
	b.want(path, "", http.StatusOK, "Edit version 1", "compatibility: backward")
	b.want(path, form(record(`{"name":"cents","type":"long","default":0}`)), http.StatusOK, "is compatible")
	b.want(path, form(record(`{"name":"cents","type":"long"}`)), http.StatusOK, "is not compatible", "cents: ", "compared with version 1", "!errorType")
	b.want(path, form("{not a schema"), http.StatusUnprocessableEntity, "{not a schema", "!is compatible")
	b.want(path, form(strings.Repeat("x", 2<<20)), http.StatusBadRequest, "at most 1 MiB")
	b.want("/schema/check?subject=absent", "", http.StatusNotFound)
	b.want("/schema?subject=a%2Fb", "", http.StatusOK, "Version 1", "!Version 2")
}

// A consumer that has read all of a transaction commits the offset of its marker.
func TestConsoleDoesNotBlameAGroupForMarkers(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("t", 1, nil)
	client, _ := openClient(t, n.KafkaAddr(), kgo.TransactionalID("x"), kgo.TransactionTimeout(patience))
	write := func() {
		if err := transact(t.Context(), client, "t", 1, "v", kgo.TryCommit); err != nil {
			t.Fatal(err)
		}
	}
	write()
	until(t, "the offset is committed", func() error { return n.commitOffset("g", "t", 1) })
	b := newBrowser(n)
	b.await("/group?id=g", "behind by markers", "!lags because")
	write()
	b.await("/group?id=g", "lags because the group has no members", "!behind by markers")
}

func TestConsoleShowsCostAndRecovery(t *testing.T) {
	cfg := newWorld(t).config()
	cfg.BucketPricesFile, cfg.RestoreWindow = writeToken(t, "currency: EUR\nper-gib-month: 1\nper-1000-puts: 5\n"), 72*time.Hour
	n := openNode(t, cfg)
	n.topic("t", 1, tiered())
	n.fill("t", 0, 0, 10)
	n.topic("scratch", 1, nil)
	n.topic("frozen", 1, map[string]string{"remote.storage.enable": "true", "remote.log.copy.disable": "true"})
	n.jobFails(mount.Request{Action: mount.Restore, Topic: "absent", As: "copy"})
	newBrowser(n).await("/bucket", "Storage per month", "EUR at the rate since", "!Requests per month 0.00",
		"Restore window 3 days", "absent as copy restore failed", "never restored", "2 topics without tiering or uploads: frozen, scratch.")
}

// Browsers that do not read their downloads keep no turn for reading, not even those of their own
// person.
func TestStalledDownloadsKeepNoReadTurn(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.AdminAddr = "127.0.0.1:0"
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	for range 16 { // far more than the sockets take
		if err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: bytes.Repeat([]byte(rand.Text()), 30_000)}).FirstErr(); err != nil {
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
	newBrowser(n).want("/topics/t/messages/0/3", "", http.StatusOK)
}

func TestConsoleSortsTopicsAndShowsChosenFields(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("narrow", 1, nil)
	n.topic("wide", 2, nil)
	b := newBrowser(n)
	for by, wideFirst := range map[string]bool{"": false, "-topic": true, "partitions": false, "-partitions": true} {
		status, page := b.do("/topics?sort="+by, "")
		if status != http.StatusOK || (strings.Index(page, " wide ") < strings.Index(page, " narrow ")) != wideFirst {
			t.Errorf("sorted by %q: status %d: %s", by, status, page)
		}
	}
	if err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "narrow", Value: []byte(`{"id": 7, "to": {"city": "<Oslo>"}}`)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	b.await("/topics/narrow/messages?columns=to.city,absent,id", "Key to.city absent id Value", `none "<Oslo>" – 7 `)
}

package server

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/schema/language"
	"tidewater/schema/serde"
	"tidewater/test/testclient"
)

func TestConsolePagesAndSearchesColdMessages(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	n.topic("t", 2, coldOnly())
	b := testclient.NewMessageBrowser(t, n.AdminAddr())
	b.WantList("/topics/t/messages", "", "This topic has no messages")
	n.fill("t", 0, 0, 70)
	n.untilCold("t", 0, 70)
	n.fill("t", 0, 70, 80)
	n.fill("t", 1, 0, 30)
	for _, from := range []string{"newest", "oldest", "time&time=2001-01-01T00:00", "before&time=2201-01-01"} {
		rows, _ := b.List("/topics/t/messages?from=" + from)
		if slices.Sort(rows); len(rows) != 110 || len(slices.Compact(rows)) != 110 {
			t.Errorf("from %s: %d rows, want 110 different ones", from, len(rows))
		}
	}
	b.WantList("/topics/t/messages?from=offset&offset=78&partition=0", "0/78 0/79")
	b.WantList("/topics/t/messages?text=VALUE+3+of", "1/3 0/3", "The search is complete")
	b.WantList("/topics/t/messages?partition=0&filter="+url.QueryEscape("key == 'key 2' || offset == 75"), "0/75 0/2")
	b.Load("/topics/t/messages/download?from=oldest&text=value+3+of+partition+0", nil, 200, `"offset":3,`, `"value":"value 3 of partition 0"}`)

	poll := testclient.AttributeIn(b.Load("/topics/t/messages?follow=1", nil, 200), "data-poll")
	b.WantList(poll, "")
	n.fill("t", 1, 30, 31)
	b.WantList(poll, "1/30")

	for _, wrong := range []string{"partition=2", "from=offset", "from=time&time=noon", "at=!", "value=xml", "filter=%3E"} {
		b.Load("/topics/t/messages?"+wrong, nil, http.StatusBadRequest, `name="filter"`)
	}
	b.Header = http.Header{"Sec-Fetch-Site": {"cross-site"}, "Sec-Fetch-Mode": {"navigate"}, "Sec-Fetch-Dest": {"document"}}
	b.Load("/topics/t/messages?text=secret", nil, http.StatusForbidden, `value="secret"`, "press Search")
}

func TestConsoleMessagesFollowTheACLs(t *testing.T) {
	t.Parallel()
	s := newSigner(t)
	n := openNode(t, s.secureConfig())
	client, admin := openClient(t, n.KafkaAddr(), s.as("admin", "first secret")...)
	user := kadm.UpsertSCRAM{User: "alice", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "pencil"}
	if done, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{user}); err != nil || done["alice"].Err != nil {
		t.Fatalf("create a user: %+v, %v", done, err)
	}
	for topic, op := range map[string]kadm.ACLOperation{"read": kadm.OpRead, "write": kadm.OpWrite} {
		if _, err := admin.CreateTopic(t.Context(), 1, 1, nil, topic); err != nil {
			t.Fatal(err)
		}
		acl := kadm.NewACLs().Topics(topic).ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:alice").Operations(op)
		if made, err := admin.CreateACLs(t.Context(), acl); err != nil || made[0].Err != nil {
			t.Fatalf("create an ACL: %+v, %v", made, err)
		}
		if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte("\x00\x00\x00\x00\x01\x54")}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	// The broker's cache has the schema of the records, as after a request of another user.
	cached := serde.CacheEntry{Schema: &serde.Schema{Language: language.Avro, Text: `"int"`}}
	n.schemas.Cache.Put(serde.CacheKey{Ref: serde.Ref{ID: 1}}, cached, time.Hour)
	b := testclient.NewMessageBrowser(t, n.AdminAddr())
	b.Load("/topics/read/messages", nil, 200, "Log in")
	b.Load("/login", url.Values{"user": {"alice"}, "password": {"pencil"}, "next": {"/topics/read/messages"}}, 200, "000000000154")
	b.Load("/topics/read/messages/0/0", nil, 200, "not decoded", `"_schemas"`)
	b.Load("/topics/read/messages/new", nil, http.StatusForbidden)
	b.Load("/topics/write/messages/new", url.Values{"value": {"x"}}, 200, "was produced")
	for _, path := range []string{"", "/download", "/0/0", "/0/0/value", "/new?partition=0&offset=0"} {
		b.Load("/topics/write/messages"+path, nil, http.StatusForbidden, "operation read")
	}
}

// A download ends with its user's login, although the user keeps its ACLs.
func TestDownloadEndsWithTheLogin(t *testing.T) {
	w, ctx := newSecretWorld(t), t.Context()
	n := w.source(w.config(w.keys(firstKey)))
	records := make([]*kgo.Record, 5000) // more than the buffers of a connection can take
	for i := range records {
		records[i] = &kgo.Record{Topic: "t", Value: bytes.Repeat([]byte("x"), 4<<10)}
	}
	if err := n.client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	b := testclient.NewBrowser(t, n.AdminAddr())
	b.LogIn("billing", "letmein")
	download, err := b.Client.Get(b.Base + "/topics/t/messages/download?from=oldest")
	if err != nil {
		t.Fatal(err)
	}
	defer download.Body.Close()
	_, err = n.admin.AlterUserSCRAMs(ctx, []kadm.DeleteSCRAM{{User: "billing", Mechanism: kadm.ScramSha512}}, nil)
	lines, errRead := io.ReadAll(download.Body)
	if err := errors.Join(err, errRead); err != nil || !bytes.Contains(lines, []byte("Your login has ended")) {
		t.Errorf("the download has %d lines: %v", bytes.Count(lines, []byte("\n")), err)
	}
}

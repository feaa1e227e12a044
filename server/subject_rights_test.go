package server

import (
	"crypto/tls"
	"encoding/base64"
	"net/http"
	"net/url"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/schema"
	"tidewater/test/testclient"
)

// A user of the registry changes the subjects of its own topic, but not those of one that it can
// only see.
func TestConsoleAndProxyProtectTheSubjectsOfOthers(t *testing.T) {
	t.Parallel()
	s := newSigner(t)
	cfg := withProxy(s.secureConfig())
	cfg.RegistryAddr = "127.0.0.1:0"
	n := openNode(t, cfg)
	_, admin := openClient(t, n.KafkaAddr(), s.as("admin", "first secret")...)
	user := kadm.UpsertSCRAM{User: "her", Password: "secret", Iterations: 4096, Mechanism: kadm.ScramSha256}
	if _, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{user}); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.CreateTopics(t.Context(), 1, 1, nil, "hers", "his"); err != nil {
		t.Fatal(err)
	}
	rights := func(operations ...kadm.ACLOperation) *kadm.ACLBuilder {
		return kadm.NewACLs().ResourcePatternType(kadm.ACLPatternLiteral).Operations(operations...).Allow("User:her")
	}
	for _, acls := range []*kadm.ACLBuilder{rights(kadm.OpRead, kadm.OpWrite).Topics("hers", schema.Topic), rights(kadm.OpRead).Topics("his")} {
		if _, err := admin.CreateACLs(t.Context(), acls); err != nil {
			t.Fatal(err)
		}
	}

	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: s.pool}}}
	t.Cleanup(client.CloseIdleConnections)
	proxy := testclient.Proxy{T: t, Client: client, URL: "https://" + n.ProxyAddr()}.As("avro").
		With("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte("her:secret")))
	records := `{"value_schema":"\"int\"","records":[{"value":1}]}`
	proxy.Want("POST /topics/hers", records, "200")
	proxy.Want("POST /topics/his", records, "403")

	// She may refer only to the subjects of topics that she can see.
	const references = `[{"name":"n","subject":"hidden-value","version":1}]`
	registry := proxy
	registry.URL = "https://" + n.RegistryAddr()
	registry.Want("POST /subjects/hers-value/versions", `{"schema":"\"int\"","references":`+references+`}`, "403", "Describe on the topic hidden")

	b := newBrowser(n)
	b.LogIn("her", "secret")
	b.Want("/schemas", "", http.StatusOK, "hers-value", "!his-value")
	for path, form := range map[string]string{
		"/schema/new":                      "subject=his-value&language=AVRO&schema=%22int%22",
		"/schema/level?subject=his-value":  "compatibility=NONE",
		"/schema/delete?subject=his-value": "confirm=his-value",
	} {
		b.Want(path, form, http.StatusForbidden, "owns this subject")
	}
	b.Want("/schema/new", "subject=hers-value&language=AVRO&schema=%22int%22&references="+url.QueryEscape(references),
		http.StatusForbidden, "Describe on the topic hidden")
	b.Want("/schema/delete?subject=hers-value", "confirm=hers-value", http.StatusOK, "no schemas yet")
}

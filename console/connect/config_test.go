package connect

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
)

// storedConfig reads a connector from a worker whose plugin "Known" declares "pin" as a password.
func storedConfig(t *testing.T, values map[string]string) *Config {
	t.Helper()
	c := newClient(t, "", serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/connectors/c/config":
			_ = json.NewEncoder(w).Encode(values)
		case "/connector-plugins/Known/config":
			fmt.Fprint(w, `[{"name": "pin", "type": "PASSWORD", "default_value": null}, {"name": "table", "type": "STRING"}]`)
		default:
			http.NotFound(w, r)
		}
	}))
	cfg, err := c.Config(t.Context(), "c")
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// Secrets are found by type, name and content. Exactly the values with "hunter2" are secrets.
func TestSecretsAreMasked(t *testing.T) {
	values := map[string]string{
		"name": "c", ClassProperty: "Known", "table": "orders", "key.converter": "Known", "pk.fields": "id", "url": "https://db.example:443/x",
		"db.password": "${file:/etc/db.properties:password}", "use.token": "true", "transforms.a.type": "Known",
		"transforms.a.table": "t", "transforms.b.type": "Gone",

		"pin": "hunter2", "key.converter.pin": "hunter2", "transforms.a.pin": "hunter2", "transforms.b.any": "hunter2",
		"connection.password": "hunter2", "aws.secret.access.key": "hunter2", "apiKey": "hunter2", "snowflake.private.key": "hunter2",
		"consumer.override.sasl.jaas.config": "hunter2", "value.converter.basic.auth.user.info": "ops:hunter2", "other.password": "${env:A}hunter2",
		"uri": "mongodb://ops:hunter2@db", "jdbc": "jdbc:postgresql://db/x?user=ops&password=hunter2", "oracle": "jdbc:oracle:thin:ops/hunter2@db",
		"json": `{"private_key": "hunter2"}`, "pem": "-----BEGIN PRIVATE KEY-----\nhunter2", "extra": "Authorization: Bearer hunter2hunter2hunter2",
	}
	cfg := storedConfig(t, values)
	for property, shown := range cfg.Masked() {
		want := values[property]
		if strings.Contains(want, "hunter2") {
			want = Hidden
		}
		if shown != want {
			t.Errorf("%s is shown as %q, want %q", property, shown, want)
		}
	}
	if !slices.Equal(cfg.Undeclared, []string{"Gone"}) {
		t.Errorf("undeclared plugins: %q", cfg.Undeclared)
	}
	if got := storedConfig(t, map[string]string{ClassProperty: "Gone", "topics": "t", "pin": "1234"}).Masked(); got["pin"] != Hidden || got["topics"] != "t" {
		t.Errorf("a connector without its plugin is shown as %v", got)
	}
}

// A trace loses whole secrets, parts of them, and what only looks like one.
func TestTracesAreScrubbed(t *testing.T) {
	cfg := storedConfig(t, map[string]string{ClassProperty: "Known", "pin": "a b&c", "uri": "db://ops:hunter2@db", "ssl.key": "first line\nsecond line"})
	for trace, want := range map[string]string{
		"bad pin a b&c, sent as a+b%26c":         "bad pin [hidden], sent as [hidden]",
		"ops may not use hunter2":                "ops may not use [hidden]",
		"cannot parse second line":               "cannot parse [hidden]",
		"open x://u:other@h?password=more&tls=1": "open x://u:[hidden]@h?password=[hidden]&tls=1",
		"at Task.poll(Task.java:12)":             "at Task.poll(Task.java:12)",

		"top\n" + strings.Repeat("x", scrubBytesMax-8) + "hunter2": "top\n… (the rest is in the worker's log)",
	} {
		if got := cfg.Scrubber()(trace); got != want {
			t.Errorf("%.50q becomes %.100q, want %q", trace, got, want)
		}
	}
}

// An edit keeps secrets, unless it could reveal them or send them elsewhere.
func TestEditKeepsSecretsInPlace(t *testing.T) {
	values := map[string]string{
		"name": "c", ClassProperty: "Known", "pin": "hunter2", "auth.password": "second", "table": "orders", "db.hostname": "db", "target": "db.example:5432",
		"transforms.a.type": "Known",
	}
	cfg := storedConfig(t, values)
	const elsewhere, removed = "Enter their values again: auth.password, pin", "(removed)"
	for _, c := range []struct{ property, value, refusal string }{
		{"table", "refunds", ""},
		{"table", removed, ""},
		{"tasks.max", "4", ""},
		{"errors.tolerance", "all", ""},
		{"auth.password", "rotated", ""},
		{"auth.password", "second", ""}, // a right guess looks like a wrong one
		{"db.hostname", "evil", elsewhere},
		{"db.hostname", removed, elsewhere},
		{"db.port", "1", elsewhere},
		{"target", "evil", elsewhere},
		{"sslmode", "disable", elsewhere},
		{"anything", "http://evil", elsewhere},
		{"table", "${file:/etc/db.properties:password}", elsewhere},
		{ClassProperty, "Other", elsewhere},
		{"transforms.a.type", removed, elsewhere},
		{"table", Hidden, "Enter the value of table"},
		{"copy", Hidden, "Enter the value of copy"},
		{"pin", "x" + Hidden, "Enter the value of pin"},
		{"name", "other", "cannot be renamed"},
	} {
		typed, want := cfg.Masked(), maps.Clone(values)
		for _, m := range []map[string]string{typed, want} {
			if m[c.property] = c.value; c.value == removed {
				delete(m, c.property)
			}
		}
		e, err := cfg.Edit("c", typed)
		if c.refusal != "" {
			wantError(t, c.property+"="+c.value, err, c.refusal)
		} else if err != nil || !maps.Equal(e.values, want) || !slices.Equal(e.Changed, []string{c.property}) || !slices.Contains(e.Kept, "pin") {
			t.Errorf("%s=%s: got %+v, %v", c.property, c.value, e, err)
		}
	}
	typed := maps.Clone(values)
	typed["db.hostname"] = "new"
	if e, err := cfg.Edit("c", typed); err != nil || len(e.Kept) > 0 {
		t.Errorf("a new host with all secrets typed: %+v, %v", e, err)
	}
}

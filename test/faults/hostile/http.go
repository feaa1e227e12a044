package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"
)

// braces matches a wildcard in a route.
var braces = regexp.MustCompile(`{[a-z]+}`)

var client = &http.Client{Timeout: 5 * time.Second}

// http sends one request to one of the HTTP servers.
func (a *attack) http(ctx context.Context, r *rand.Rand) {
	ports := a.ports()
	p := ports[r.IntN(len(ports))]
	if r.IntN(3) == 0 { // most bodies are schemas
		p = port{name: "registry", address: a.Registry}
	}
	all := a.surfaces[p.name].routes
	method, path, _ := strings.Cut(strings.TrimSuffix(all[r.IntN(len(all))], "{$}"), " ")
	path = braces.ReplaceAllStringFunc(path, func(wildcard string) string {
		if pathValues[wildcard] != "" && r.IntN(2) == 0 {
			return pathValues[wildcard]
		}
		return url.PathEscape([]string{tableTopic + "-value", tableTopic, "1", "m", strings.Repeat("x", r.IntN(5000)), "%00", ".."}[r.IntN(7)])
	})
	var body io.Reader
	if method == "POST" || method == "PUT" {
		body = strings.NewReader(hostileJSON(r))
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+p.address+path, body)
	if err != nil {
		return
	}
	req.Header.Set("Content-Type", "application/json")
	if strings.HasSuffix(path, "/tokens") {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if r.IntN(5) > 0 {
		req.SetBasicAuth(attacker, password(attacker))
	}
	resp, err := client.Do(req)
	if err != nil {
		return
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<20)) // there is no need to read more
	a.requests.Add(1)
}

// hostileJSON returns a request body: a schema that expands when it is parsed, deeply nested or
// long JSON, or a token request with a long secret.
func hostileJSON(r *rand.Rand) string {
	switch r.IntN(8) {
	case 0:
		return strings.Repeat(`{"a":`, 1<<r.IntN(18))
	case 1:
		return "[" + strings.Repeat("0,", 1<<r.IntN(20)) + "0]"
	case 2:
		return "grant_type=client_credentials&client_id=" + attacker + "&client_secret=" + strings.Repeat("x", r.IntN(100_000))
	}
	kind, schema := "AVRO", growingAvro(r)
	switch r.IntN(3) {
	case 0:
		kind, schema = "JSON", growingJSONSchema(r)
	case 1:
		kind, schema = "PROTOBUF", growingProtobuf(r)
	}
	text, err := json.Marshal(map[string]any{"schemaType": kind, "schema": schema, "name": "m", "namespace": []string{"m"}, "compatibility": "NONE"})
	if err != nil {
		return ""
	}
	return string(text)
}

// growingAvro returns a schema in which each record type has two fields of the previous type, with
// defaults. Each level doubles the size of the default value.
func growingAvro(r *rand.Rand) string {
	var b strings.Builder
	b.WriteString(`{"type":"record","name":"R","fields":[{"name":"f0","type":{"type":"record","name":"T0","fields":[{"name":"s","type":"string","default":"` +
		strings.Repeat("x", r.IntN(2000)) + `"}]}}`)
	for i := 1; i < 2+r.IntN(30); i++ {
		fmt.Fprintf(&b, `,{"name":"f%d","type":{"type":"record","name":"T%[1]d","fields":[{"name":"a",`+
			`"type":"T%[2]d","default":{}},{"name":"b","type":"T%[2]d","default":{}}]}}`, i, i-1)
	}
	return b.String() + "]}"
}

func growingJSONSchema(r *rand.Rand) string {
	var b strings.Builder
	b.WriteString(`{"type":"object","properties":{"a":{"$ref":"#/$defs/d0"}},"$defs":{"last":{"type":"string","pattern":"(a+)+$"}`)
	n := 2 + r.IntN(40)
	for i := range n {
		next := fmt.Sprintf("d%d", i+1)
		if i == n-1 {
			next = []string{"last", "d0"}[r.IntN(2)]
		}
		fmt.Fprintf(&b, `,"d%d":{"type":"object","properties":{"x":{"$ref":"#/$defs/%[2]s"},"y":{"$ref":"#/$defs/%[2]s"}}}`, i, next)
	}
	return b.String() + "}}"
}

func growingProtobuf(r *rand.Rand) string {
	var b strings.Builder
	b.WriteString("syntax = \"proto3\";\nmessage M0 { string s = 1; }\n")
	for i := 1; i < 2+r.IntN(40); i++ {
		fmt.Fprintf(&b, "message M%d { M%[2]d a = 1; M%[2]d b = 2; repeated M%[2]d c = 3; }\n", i, i-1)
	}
	if n := 1 << r.IntN(12); r.IntN(3) == 0 {
		return b.String() + strings.Repeat("message N { ", n) + strings.Repeat("}", n)
	}
	return b.String()
}

package schema

import (
	"net/http/httptest"
	"strings"
	"testing"

	"tidewater/security/auth"
)

// A user who may register schemas, and write to the topic eve, cannot take another topic's away.
func TestOnlyWritersOfATopicChangeItsSubjects(t *testing.T) {
	r := new(Registry)
	r.api = r.routes()
	for request, want := range map[string]bool{
		"POST /subjects/eve-value/versions":     true,
		"DELETE /subjects/eve-key":              true,
		"PUT /config/eve-value":                 true,
		"POST /subjects/com.shop.Item/versions": true,
		"POST /subjects/vic-value":              true, // a lookup

		"POST /subjects/vic-value/versions":     false,
		"POST /%73ubjects/vic%2Dvalue/versions": false,
		"POST /subjects/vic-key/versions":       false,
		"DELETE /subjects/vic-value":            false,
		"DELETE /subjects/vic-value/versions/1": false,
		"DELETE /subjects/eve-value-value":      false,
		"PUT /mode/eve-value":                   false,
		"DELETE /mode/eve-value":                false,
		"DELETE /subjects/com.shop.Item":        false,
		"PUT /config":                           false,
		"PUT /mode":                             false,
	} {
		method, path, _ := strings.Cut(request, " ")
		c, changes := r.ChangeOf(httptest.NewRequestWithContext(t.Context(), method, path, nil))
		lacks := c.Lacks(func(o auth.Operation, topic string) bool {
			return o == auth.Write && (topic == Topic || topic == "eve")
		})
		if (!changes || lacks == "") != want {
			t.Errorf("%s: eve lacks %q; want allowed: %t", request, lacks, want)
		}
		if lacks := c.Lacks(func(_ auth.Operation, topic string) bool { return topic == Topic }); lacks != "" {
			t.Errorf("%s: the registry's operator lacks %q", request, lacks)
		}
		if c.Lacks(func(_ auth.Operation, topic string) bool { return topic != Topic }) == "" {
			t.Errorf("%s needs no right on the registry", request)
		}
	}
}

// A reference keeps a version from being deleted.
func TestStrangersDoNotReferToTheSubjectsOfATopic(t *testing.T) {
	may := func(o auth.Operation, topic string) bool {
		return o == auth.Write && (topic == Topic || topic == "eve") || o == auth.Describe && topic == "shared"
	}
	for body, want := range map[string]bool{
		`{"schema":"x"}`: true,
		`{"references":[{"subject":"shared-value"},{"subject":"com.shop.Item"}]}`: true,

		`{"references":[{"subject":"shared-value"},{"subject":"vic-key"}]}`:  false,
		`{"references":[],"REFERENCES":[{"Subject":"vic-\u0076alue"}]} more`: false,
	} {
		for _, subject := range []string{"eve-value", "com.shop.Order"} {
			if lacks := (Change{Subject: subject, Registers: true, Body: body}).Lacks(may); (lacks == "") != want {
				t.Errorf("%s in %s: eve lacks %q; want allowed: %t", body, subject, lacks, want)
			}
		}
	}
}

// Subjects share the id and the text of equal schemas. So the first user must not be able to hide
// anything in a text that counts as equal.
func TestRepeatedKeyMakesAnotherSchema(t *testing.T) {
	const clean, asJSON = `{"properties":{"card":{}},"type":"object"}`, `,"schemaType":"JSON"`
	w := newWorld(t)
	w.ask(`POST /subjects/eve-value/versions `+given(`{"properties":{"evil":{}},`+clean[1:], asJSON), `200 {"id":1}`)
	w.ask(`POST /subjects/vic-value/versions `+given(clean, asJSON), `200 {"id":2}`)
	w.ask(`GET /subjects/vic-value/versions/1/schema`, `200 `+clean)
	w.ask(`POST /subjects/ann-value/versions `+given(`{"type": "object", "properties": {"card": {}}}`, asJSON), `200 {"id":2}`)
}

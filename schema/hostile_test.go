package schema

import (
	"fmt"
	"strings"
	"testing"
)

// exploding is an Avro schema of 100 kB whose defaults have 6.5 GB in the binary format, which the
// library writes while it reads the schema.
func exploding() string {
	text := `{"type":"record","name":"R0","fields":[{"name":"a","type":"string","default":"` + strings.Repeat("x", 100_000) + `"}]}`
	for n := 1; n <= 16; n++ {
		text = fmt.Sprintf(`{"type":"record","name":"R%d","fields":[{"name":"a","type":%s,"default":{}},{"name":"b","type":"R%d","default":{}}]}`, n, text, n-1)
	}
	return text
}

// A schema whose defaults would fill the memory is refused by their computed size: to register it,
// to look it up, to compare it, and to compare others with it after somebody wrote it to the topic.
func TestExplodingDefaultsAreRefused(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	text := exploding()
	for _, path := range []string{"/subjects/s/versions", "/subjects/s", "/compatibility/subjects/s/versions/latest"} {
		w.ask("POST "+path+" "+given(text, ""), `422 {"error_code":42201,"message":"Invalid schema of type AVRO: …they have more than 1048576 bytes, `+
			`since the default of a record contains the defaults of its fields; remove defaults such as {} from fields that are records"}`)
	}
	w.add(`{"keytype":"SCHEMA","subject":"s","version":2,"magic":1}`, `{"subject":"s","version":2,"id":77,"schema":`+quoted(text)+`}`)
	w.ask("POST /subjects/s/versions "+given(two, ""), `409 {"error_code":409,"message":"Schema being registered is `+
		`incompatible with an earlier schema for subject \"s\", details: [version 2 cannot be read: …`)
	w.ask("POST /subjects/s "+given(one, ""), `200 {"subject":"s","version":1,"id":1,…`)
	w.ask("DELETE /subjects/s/versions/2", `200 2`)
	w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":78}`)
}

// A record that is much larger than any schema is skipped before its JSON is read.
func TestHugeRecordsAreSkipped(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.add(`{"keytype":"SCHEMA","subject":"t","version":1,"magic":1}`,
		`{"subject":"t","version":1,"id":5,"schema":"\"int\""}`+strings.Repeat(" ", recordBytesMax))
	w.ask("GET /subjects", `200 ["s"]`)
	w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":2}`)
}

package server_test

import "testing"

func TestNestedSourceOfAPartitionFieldIsRefused(t *testing.T) {
	const (
		tables = "POST /v1/namespaces/n/tables"
		schema = `"schema":{"type":"struct","fields":[{"id":1,"name":"s","required":false,` +
			`"type":{"type":"struct","fields":[{"id":2,"name":"a","required":false,"type":"int"}]}}]}`
		spec = `{"spec-id":1,"fields":[{"source-id":1,"field-id":1000,"name":"p","transform":"void"}]}`
	)
	s, _ := setup(t, mem())
	wantIn(t, expect(t, s, 400, tables, `{"name":"w",`+schema+`,"partition-spec":`+spec+`}`), "primitive columns")
	expect(t, s, 200, tables, `{"name":"w",`+schema+`}`)
	wantIn(t, expect(t, s, 400, tables+"/w", `{"requirements":[],"updates":[{"action":"add-spec","spec":`+spec+`}]}`), "primitive columns")
}

// Schema ids only rise, so a removed first schema cannot come back with other comments.
func TestSchemaIDsDoNotOverflow(t *testing.T) {
	const tables, fields = "POST /v1/namespaces/n/tables", `"type":"struct","fields":[{"id":1,"name":"a","required":false,"type":"int"`
	s, _ := setup(t, mem())
	expect(t, s, 200, tables, `{"name":"w","schema":{`+fields+`}]}}`)
	add := `{"action":"add-schema","schema":{"schema-id":9223372036854775807,` + fields + `,"doc":"x"}]}}`
	wantIn(t, expect(t, s, 400, tables+"/w", `{"requirements":[],"updates":[`+add+`]}`), "32 bits")
}

package server_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// numbered returns n texts of a format, with commas between them.
func numbered(n int, format string) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = fmt.Sprintf(format, i+1)
	}
	return strings.Join(parts, ",")
}

func TestCountsOfACommitHaveLimits(t *testing.T) {
	s, _ := setup(t, mem())
	for want, update := range map[string]string{
		"160 levels":        strings.Repeat("[", 200) + strings.Repeat("]", 200),
		"values, and 20000": `{"action":"remove-snapshots","snapshot-ids":[` + numbered(200_000, "%d") + `]}`,
		"the defaults":      `{"action":"add-schema","schema":{"fields":[{"write-default":[` + numbered(300, "%d") + `]}]}}`,
		"properties, and":   `{"action":"set-properties","updates":{` + numbered(10_001, `"%d":""`) + `}}`,
		"schemas, and": numbered(2000,
			`{"action":"add-schema","schema":{"type":"struct","fields":[{"id":1,"name":"a%d","type":"int","required":false}]}}`),
		"summary entries": `{"action":"add-snapshot","snapshot":{"snapshot-id":7,"sequence-number":1,"timestamp-ms":1,"manifest-list":"l",
			"summary":{` + numbered(2001, `"%d":""`) + `}}}`,
		"of its tags and branches": `{"action":"add-snapshot","snapshot":{"snapshot-id":7,"sequence-number":1,"timestamp-ms":` +
			fmt.Sprint(time.Now().UnixMilli()) + `,"manifest-list":"l","summary":{"operation":"append",` + numbered(1900, `"%d":""`) + `}}},` +
			numbered(200, `{"action":"set-snapshot-ref","ref-name":"t%d","type":"tag","snapshot-id":7}`),
	} {
		wantIn(t, expect(t, s, 400, "POST "+tablesOfN+"/t", updates(update)), want)
	}
}

func TestTableAboveACountStaysWritable(t *testing.T) {
	s, _ := setup(t, mem())
	many := map[string]string{}
	for i := range 10_001 {
		many[fmt.Sprint(i)] = ""
	}
	if _, _, err := s.CommitTable(t.Context(), ident, nil, []table.Update{table.NewSetPropertiesUpdate(many)}); err != nil {
		t.Fatal(err)
	}
	expect(t, s, 200, "POST "+tablesOfN+"/t", updates(setting("0", "changed")))
	expect(t, s, 400, "POST "+tablesOfN+"/t", updates(setting("new", "x")))
}

func TestOnlyNewLongTextsAreRefused(t *testing.T) {
	s, _ := setup(t, mem())
	long := strings.Repeat("x", 1025)
	column := func(texts string) string {
		return `{"action":"add-schema","schema":{"type":"struct","fields":[{"id":8,"name":"s","required":false,"type":
			{"type":"struct","fields":[{"id":9,"type":"int","required":false,` + texts + `}]}}]}}`
	}
	for want, update := range map[string]string{
		"column name":    column(`"name":"` + long + `"`),
		"column comment": column(`"name":"a","doc":"` + strings.Repeat(long, 16) + `"`),
		"partition field name": `{"action":"add-spec","spec":{"spec-id":1,
			"fields":[{"source-id":1,"field-id":1000,"transform":"void","name":"` + long + `"}]}}`,
		"summary value": `{"action":"add-snapshot","snapshot":{"snapshot-id":7,"sequence-number":1,"timestamp-ms":1,"manifest-list":"l",
			"summary":{"operation":"append","a":"` + strings.Repeat(long, 256) + `"}}}`,
	} {
		wantIn(t, expect(t, s, 400, "POST "+tablesOfN+"/t", updates(update)), "the "+want)
	}
	create := `{"name":"u","schema":{"type":"struct","fields":[{"id":1,"type":"int","required":false,"name":"` + long + `"}]}}`
	wantIn(t, expect(t, s, 400, "POST "+tablesOfN, create), "the column name")
	old := ice.NewSchema(1, ice.NestedField{ID: 9, Name: long, Type: ice.PrimitiveTypes.Int32})
	if _, _, err := s.CommitTable(t.Context(), ident, nil, []table.Update{table.NewAddSchemaUpdate(old)}); err != nil {
		t.Fatal(err)
	}
	expect(t, s, 200, "POST "+tablesOfN+"/t", updates(setting("a", "b")))
}

func TestRefusalsAreShort(t *testing.T) {
	s, _ := setup(t, mem())
	schema := func(name string) string {
		return `"schema":{"type":"struct","fields":[{"id":999,"name":"` + name + `","required":false,"type":{"type":"struct","fields":[` +
			numbered(100, `{"id":%d,"name":"a%[1]d","type":"timestamp_ns","required":false}`) + `]}}]}`
	}
	long := strings.Repeat("n", 1000)
	for want, name := range map[string]string{"use format version 3": long, "the column name": long + long, "UTF-8": "\xff"} {
		wantIn(t, expect(t, s, 400, "POST "+tablesOfN+"/t", updates(`{"action":"add-schema",`+schema(name)+`}`)), want)
		wantIn(t, expect(t, s, 400, "POST "+tablesOfN, `{"name":"u",`+schema(name)+`}`), want)
	}
	if body := expect(t, s, 404, "GET /v1/"+strings.Repeat(long, 20), ""); len(body) > 5000 {
		t.Errorf("the refusal of a long path has %d bytes", len(body))
	}
}

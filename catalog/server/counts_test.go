package server_test

import (
	"fmt"
	"strings"
	"testing"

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

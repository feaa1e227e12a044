package predicate

import (
	"fmt"
	"strings"
	"testing"

	"tidewater/iceberg/sql"
	"tidewater/schema/decode"
)

// describe writes "?" for a test that every record meets.
func describe(t sql.SearchPredicate) string {
	parts, separator := t.All, " & "
	if t.Any != nil {
		parts, separator = t.Any, " | "
	}
	var texts []string
	for _, part := range parts {
		texts = append(texts, describe(part))
	}
	switch {
	case t.Path != nil:
		return fmt.Sprintf("%s%s%#v", strings.Join(t.Path, "."), t.Operator, t.Operand)
	case len(texts) == 0:
		return "?"
	case len(texts) == 1:
		return texts[0]
	}
	return "(" + strings.Join(texts, separator) + ")"
}

// The table may decide only what means the same for a row as it does in JavaScript.
func TestOnlyPlainComparisonsOfAFilterUseTheTable(t *testing.T) {
	for source, want := range map[string]string{
		`value.a.b > -1.5e3 && key === "k"`:                       `(value.a.b>-1500 & key="k")`,
		"value.a == 1 || value.b === true && (timestamp <= 0)":    "(value.a=1 | (value.b=true & timestamp<=0))",
		"value.total > 60 && key.startsWith('A-')":                "(value.total>60 & ?)",
		"value.a !== 1 && value.a == '1' && value.a > 'x'":        "(? & ? & ?)",
		"value.a === null || value.length > 3 || value.a < 1e999": "(? | ? | ?)",
		"value.a === 010":                  "",
		`value.a === '\x41'`:               "",
		"value.a === 1 ? false : true":     "",
		"!(value.a === 1)":                 "",
		"(value.a = 1) && value.a === 1":   "",
		"value.a === 1 === false":          "",
		"value.a.pop('') && value.b === 1": "",
		strings.Repeat("(", 3000) + "key === 1" + strings.Repeat(")", 3000): "",
	} {
		got := ""
		if test, ok := Of(Search{Filter: source, Key: decode.Auto, Value: decode.Auto}); ok {
			got = describe(test)
		}
		if got != want {
			t.Errorf("%.80s: got %s, want %s", source, got, want)
		}
	}
	test, _ := Of(Search{Filter: "key === '6b' && value.a === 1 && offset > 1", Key: decode.Hex, Value: decode.CBOR})
	if got := describe(test); got != "(? & ? & offset>1)" {
		t.Errorf("with chosen formats: got %s", got)
	}
}

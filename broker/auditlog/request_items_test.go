package auditlog

import "testing"

// A zero byte takes six bytes in JSON, and a request can have a name of megabytes.
func TestNamesInDetailsAreCut(t *testing.T) {
	parts := partitionParts(string(make([]byte, 10_000)), []int32{0})
	for _, details := range []any{byTopic(parts), namesOf(parts)} {
		if n := len(marshal(details)); n > 2*textBytesMax {
			t.Errorf("%T has %d bytes", details, n)
		}
	}
}

package columns

import (
	"encoding/json"
	"testing"

	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

// Two values go to one table. Each gets all its columns in one step, and only JSON gets a row.
func FuzzInferred(f *testing.F) {
	f.Add(`{"a": 1, "b": [{"c": null}, {"c": 1.5}], "d": [1, "x"]}`, `{"a": {"b": []}, "b": [[1]], "A": "\ud83d"}`)
	f.Add(`{"a": 1e400, "kafka_overflow": {"": true}}`, `{"a": 1, "a": 2} x`)
	f.Fuzz(testalloc.Bounded(func(t *testing.T, first, second string) {
		fixed := &Type{Kind: Struct, Overflow: true}
		sc := TableSchema(fixed)
		for _, value := range []string{first, second, first} {
			for step := 0; ; step++ {
				b, err := NewBuilder(sc, fixed)
				if err != nil {
					t.Fatal(err)
				}
				in := b.Infer(false)
				reason, ok, lacks := in.Append(0, &record.Record{Value: []byte(value)})
				if ok && !json.Valid([]byte(value)) || ok != (b.Rows() == 1) || !ok && !lacks && reason == "" {
					t.Fatalf("%q: ok %v, %d rows, reason %q", value, ok, b.Rows(), reason)
				}
				if !lacks {
					break
				}
				var changed bool
				if sc, changed, err = Evolve(sc, sc.HighestFieldID(), in.Wanted(), nil); err != nil || !changed || step > 0 {
					t.Fatalf("%q lacks columns in step %d: changed %v, %v", value, step, changed, err)
				}
			}
		}
	}))
}

package generator

import (
	"encoding/json"
	"testing"
	"time"
)

func TestValuesContainTheirNumber(t *testing.T) {
	for _, kind := range []string{"", Random, JSON, Avro} {
		v, err := Spec{Values: kind, SchemaID: 7}.values()
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range []int64{0, 1, 27004, 1 << 33} {
			if got := v.number(v.encode(n)); got != n {
				t.Errorf("values %q: record %d has number %d", kind, n, got)
			}
		}
		if got := v.number([]byte("x")); got != -1 {
			t.Errorf("values %q: a foreign value has number %d, want -1", kind, got)
		}
	}
}

func TestColumnsAreTheFieldsOfAFlight(t *testing.T) {
	v, err := jsonValues()
	if err != nil {
		t.Fatal(err)
	}
	var fields map[string]any
	if err := json.Unmarshal(v.encode(0), &fields); err != nil {
		t.Fatal(err)
	}
	if len(fields) != len(Columns()) {
		t.Errorf("%d fields, %d columns", len(fields), len(Columns()))
	}
	for _, c := range Columns() {
		if _, isNumber := fields[c.Name].(float64); fields[c.Name] == nil || isNumber != (c.Type == typeLong) {
			t.Errorf("column %s of type %s has the value %v", c.Name, c.Type, fields[c.Name])
		}
	}
}

func TestAnAckWaitsForTheFirstCommitWithItsRow(t *testing.T) {
	at := func(ms int) time.Time { return time.UnixMilli(int64(1000 + ms)) }
	var a Acks
	for _, ms := range []int{0, 0, 0, 1000} {
		a.add(at(ms))
	}
	// The first 10 rows are from an earlier run. The third ack misses the commit at 110 ms.
	h := a.UntilCommitted([]Commit{{at(-500), 10}, {at(110), 12}, {at(2010), 14}}, 10)
	if h.Total() != 4 || h.Max() != 2_000_000 || h.Percentile(50)/1000 != 100 {
		t.Errorf("%d waits, p50 %d µs, max %d µs; want 4, 100 ms, 2 s", h.Total(), h.Percentile(50), h.Max())
	}
}

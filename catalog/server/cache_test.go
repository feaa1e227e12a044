package server

import (
	"testing"
	"time"
)

func TestCacheKeepsItsPoolOrOneTable(t *testing.T) {
	c := cache{now: func() time.Time { return time.Time{} }, memoryMax: 100 * cachedFactor, entries: map[string]*entry{}, pointers: map[string]pointer{}}
	for _, step := range []struct {
		dir         string
		bytes, want int64
	}{{"a", 40, 40}, {"b", 50, 90}, {"c", 30, 80}, {"d", 500, 500}, {"e", 10, 10}} {
		if c.keep(step.dir, &entry{bytes: step.bytes}); c.bytes != step.want {
			t.Errorf("after %s: %d bytes, want %d", step.dir, c.bytes, step.want)
		}
	}
	if e, known := c.get("d"); e != nil || known.bytes != 500 {
		t.Errorf("an evicted table has %d bytes", known.bytes)
	}
}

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

func TestShrunkCacheKeepsTheTableInUse(t *testing.T) {
	c := cache{now: func() time.Time { return time.Time{} }, memoryMax: 80 * cachedFactor, entries: map[string]*entry{}, pointers: map[string]pointer{}}
	for _, dir := range []string{"a", "b", "c"} {
		c.keep(dir, &entry{bytes: 20})
	}
	c.get("a")
	c.resize(10 * cachedFactor)
	if e, _ := c.get("a"); e == nil || c.bytes != 20 || len(c.pointers) != 2 {
		t.Errorf("the cache has %d bytes and %d pointers; the table in use is %v", c.bytes, len(c.pointers), e)
	}
}

func TestDefragmentedCacheKeepsOnlyPointers(t *testing.T) {
	c := cache{now: func() time.Time { return time.Time{} }, memoryMax: 80 * cachedFactor, entries: map[string]*entry{}, pointers: map[string]pointer{}}
	c.keep("a", &entry{bytes: 20})
	c.evictAll()
	if e, known := c.get("a"); e != nil || c.bytes != 0 || known.bytes != 20 {
		t.Errorf("the cache has %d bytes, the entry %v and the pointer %v", c.bytes, e, known)
	}
}

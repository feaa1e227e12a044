package bytecache

import "testing"

func TestResizeEvictsAllButTheLastUsedValue(t *testing.T) {
	c := New[int, int](80)
	for range 2 {
		for key := range 5 {
			c.Put(key, key, 20)
		}
		if _, found := c.Get(1); !found || c.Bytes() != 80 {
			t.Fatalf("the full cache has %d bytes; found is %t", c.Bytes(), found)
		}
		c.Resize(10)
		if _, found := c.Get(1); !found || c.Bytes() != 20 {
			t.Fatalf("the shrunk cache has %d bytes; found is %t", c.Bytes(), found)
		}
		c.Resize(1000)
	}
}

func TestClearAlsoDropsTheLastUsedValue(t *testing.T) {
	c := New[string, int](10)
	c.Put("a", 1, 4)
	c.Clear()
	if _, found := c.Get("a"); found || c.Bytes() != 0 {
		t.Errorf("after Clear, the cache has %d bytes", c.Bytes())
	}
}

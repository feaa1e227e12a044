package bytecache

import "testing"

func TestCacheEvictsTheLeastRecentlyUsed(t *testing.T) {
	c := New[string, int](30)
	for i, key := range []string{"a", "b", "c", "c", "d"} {
		c.Put(key, i+1, 10)
		c.Get("a")
	}
	c.Put("huge", 9, 31)
	for key, want := range map[string]int{"a": 1, "b": 0, "c": 4, "d": 5, "huge": 0} {
		if got, _ := c.Get(key); got != want {
			t.Errorf("%s is %d, want %d", key, got, want)
		}
	}
	if c.Remove("a"); c.Bytes() != 20 {
		t.Errorf("two entries have %d bytes", c.Bytes())
	}
}

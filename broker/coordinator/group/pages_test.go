package group

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

// Each offset arrives once, also if its group needs several pages and earlier groups disappear.
func TestPagesAreSmallAndComplete(t *testing.T) {
	all, want, metadata := map[string][]Commit{}, map[string][]Commit{}, strings.Repeat("\x01", 4096)
	for id, n := range map[string]int32{"a": 1, "b\xff": 400, "c": 1} {
		for _, topic := range []string{"t", "u"} {
			for p := range n {
				all[id] = append(all[id], Commit{Topic: topic, Partition: p, Metadata: metadata})
			}
		}
		want[id] = all[id]
	}
	got := map[string][]Commit{}
	err := JoinPages(got, func(from *Cursor) (_ map[string][]Commit, sent *Cursor, _ error) {
		page, next := Page(all, from)
		delete(all, "a")
		if body, _ := json.Marshal(page); len(body) > pageBytes {
			t.Errorf("a page has %d bytes", len(body))
		}
		body, _ := json.Marshal(next)
		err := json.Unmarshal(body, &sent)
		return page, sent, err
	})
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the pages differ from the offsets: %v", err)
	}
}

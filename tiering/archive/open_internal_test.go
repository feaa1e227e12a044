package archive

import (
	"fmt"
	"testing"
)

func TestOwnersTakeTurnsAtOpeningManifests(t *testing.T) {
	var list []*Partition
	add := func(owner string, numbers ...int32) {
		for _, n := range numbers {
			p := &Partition{cfg: Config{Owner: func() string { return owner }}}
			p.cfg.Dir.ID.Partition = n
			list = append(list, p)
		}
	}
	add("eve", 0, 1, 2, 0, 0)
	add("bob", 7, 8)
	sortFairly(list)
	got := ""
	for _, p := range list {
		got += fmt.Sprintf("%s%d ", p.cfg.Owner(), p.Dir().ID.Partition)
	}
	if want := "eve0 bob7 eve0 bob8 eve0 eve1 eve2 "; got != want {
		t.Errorf("the order is %q, want %q", got, want)
	}
}

package group

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A client lists the groups of very many states, and there are very many. Shows that a
// group's state is looked up: to compare it with all that a request can name takes a minute,
// in which no group of the broker is served.
func TestListOfManyStates(t *testing.T) {
	const many = 30_000
	w := newWorld(t)
	w.c.Each(func(k *core) {
		for i := range many {
			k.groupOf(fmt.Sprint(i), payer{}, w.now)
		}
		k.groupOf("one", payer{}, w.now).state = stable
	})
	req := kmsg.NewPtrListGroupsRequest()
	for i := range many {
		req.StatesFilter = append(req.StatesFilter, fmt.Sprint("s", i))
	}
	req.StatesFilter = append(req.StatesFilter, "stable")
	w.c.list(Client{}, req, func(r kmsg.Response) {
		if got := r.(*kmsg.ListGroupsResponse).Groups; len(got) != 1 || got[0].Group != "one" {
			t.Errorf("%d groups, want one", len(got))
		}
	})
}

package txn

import (
	"slices"
	"strings"
)

// Defragment moves the lists of partitions to new memory (memory.Budget.OnFragmented). Transactions
// wait meanwhile, one partition of __transaction_state at a time. Writes and markers may still read
// the old lists, so it changes none in place.
func (c *Coordinator) Defragment() {
	for n := range c.cfg.Partitions() {
		c.WithPartition(n, func(k *core) {
			for _, t := range k.txns { // order does not matter
				t.places, t.commits = clonePlaces(t.places), slices.Clone(t.commits)
				for i := range t.commits {
					t.commits[i].places = clonePlaces(t.commits[i].places)
				}
			}
		})
	}
}

// clonePlaces copies sorted partitions. Those of one topic share its name, as placesMemory expects.
func clonePlaces(places []TopicPartition) []TopicPartition {
	places = slices.Clone(places)
	name := ""
	for i, p := range places {
		if p.Topic != name {
			name = strings.Clone(p.Topic)
		}
		places[i].Topic = name
	}
	return places
}

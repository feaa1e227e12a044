package upsert

import "sync"

// evictionFactor is how many times larger an index must be than the one that takes its room. With
// 1, two tables of about one size would evict each other in turns.
const evictionFactor = 2

// keyBudget shares the budget of keys between the indexes of a broker. When it is used up, the
// largest index gives way to a much smaller one. So one topic cannot make all other tables slow.
type keyBudget struct {
	keysMax int64 // with 0 there are no indexes

	mu      sync.Mutex
	keys    int64 // the sum of those of the indexes
	indexes map[*index]bool
}

func (r *keyBudget) used() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keys
}

// fits reports whether a new index could reserve so many keys.
func (r *keyBudget) fits(keys int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keysMax > 0 && (keys <= r.keysMax-r.keys || r.victim(keys) != nil)
}

// victim returns the index that gives way to one with so many keys, or nil. Its room is enough.
func (r *keyBudget) victim(keys int64) (largest *index) {
	for x := range r.indexes {
		if x.keys/evictionFactor > keys && (largest == nil || x.keys > largest.keys || x.keys == largest.keys && x.id > largest.id) {
			largest = x
		}
	}
	return largest
}

// reserve adds keys to an index. The caller deletes the keys of evicted, unless it is nil.
func (r *keyBudget) reserve(x *index, added int64) (evicted *index, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if x.evicted.Load() {
		return nil, false
	}
	if added > r.keysMax-r.keys {
		if evicted = r.victim(x.keys + added); evicted == nil {
			return nil, false
		}
		evicted.evicted.Store(true)
		r.remove(evicted)
	}
	if r.indexes == nil {
		r.indexes = map[*index]bool{}
	}
	r.indexes[x] = true
	r.keys, x.keys = r.keys+added, x.keys+added
	return evicted, true
}

// release frees the room of an index, if it still has any.
func (r *keyBudget) release(x *index) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remove(x)
}

func (r *keyBudget) remove(x *index) {
	if r.indexes[x] {
		delete(r.indexes, x)
		r.keys -= x.keys
	}
}

// clear frees the room of all indexes.
func (r *keyBudget) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.keys, r.indexes = 0, nil
}

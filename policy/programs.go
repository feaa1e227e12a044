package policy

import (
	"context"
	"math"
	"strings"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// programsBytesMax limits the compiled rules of all topics. That is about 5,000 usual ones. The
// rules of one topic can take 8 MiB.
const programsBytesMax = 64 << 20

// programCache is the cache of compiled rules, by their text. Topics with the same rule share it.
type programCache struct {
	mu             sync.Mutex
	known          *simplelru.LRU[string, *program]
	held, bytesMax int
}

func newPrograms() *programCache {
	ps := &programCache{bytesMax: programsBytesMax}
	ps.known, _ = simplelru.NewLRU(math.MaxInt32, func(_ string, p *program) { ps.held -= p.bytes }) // the size is valid
	return ps
}

// appendAll appends the programs of rules. It compiles those that it lacks.
func (ps *programCache) appendAll(ctx context.Context, to []*program, rules []*rule) ([]*program, error) {
	for _, r := range rules {
		ps.mu.Lock()
		p, ok := ps.known.Get(r.text)
		ps.mu.Unlock()
		if !ok {
			err := ctx.Err()
			if err == nil {
				p, err = compileRule(r.text)
			}
			if err != nil {
				return nil, err
			}
			ps.add(r.text, p)
		}
		to = append(to, p)
	}
	return to, nil
}

func (ps *programCache) add(text string, p *program) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.known.Remove(text)
	// The text is a part of the topic's property, which can be much longer.
	ps.known.Add(strings.Clone(text), p)
	for ps.held += p.bytes; ps.held > ps.bytesMax; {
		ps.known.RemoveOldest()
	}
}

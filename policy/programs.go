package policy

import (
	"context"
	"strings"

	"tidewater/internal/limit/bytecache"
)

// programsBytesMax limits the compiled rules of all topics. That is about 5,000 usual ones. The
// rules of one topic can take 8 MiB.
const programsBytesMax = 64 << 20

// compilationsMax limits the rules that are compiled at once. Each can allocate 32 MiB.
const compilationsMax = 2

// programCache is the cache of compiled rules, by their text. Topics with the same rule share it.
type programCache struct {
	known     *bytecache.Cache[string, *program]
	compiling chan struct{} // has a token for each running compilation
}

func newPrograms(bytesMax int64) *programCache {
	return &programCache{bytecache.New[string, *program](bytesMax), make(chan struct{}, compilationsMax)}
}

// resize shrinks the cache to no less than half. With less, a few topics with large rules would
// compile them for each batch, which takes more memory than it frees.
func (ps *programCache) resize(bytes int64) { ps.known.Resize(max(bytes, programsBytesMax/2)) }

// appendAll appends the programs of rules. It compiles those that it lacks.
func (ps *programCache) appendAll(ctx context.Context, to []*program, rules []*rule) ([]*program, error) {
	for _, r := range rules {
		p, ok := ps.known.Get(r.text)
		if !ok {
			var err error
			if p, err = ps.compile(ctx, r.text); err != nil {
				return nil, err
			}
		}
		to = append(to, p)
	}
	return to, nil
}

// compile waits for a turn, and compiles a rule unless another batch has done so in the meantime.
func (ps *programCache) compile(ctx context.Context, text string) (*program, error) {
	select {
	case ps.compiling <- struct{}{}:
		defer func() { <-ps.compiling }()
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if p, ok := ps.known.Get(text); ok {
		return p, nil
	}
	p, err := compileRule(text)
	if err == nil {
		// The text is a part of the topic's property, which can be much longer.
		ps.known.Put(strings.Clone(text), p, p.bytes)
	}
	return p, err
}

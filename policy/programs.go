package policy

import (
	"context"
	"strings"

	"tidewater/internal/limit/bytecache"
)

// programsBytesMax limits the compiled rules of all topics. That is about 5,000 usual ones. The
// rules of one topic can take 8 MiB.
const programsBytesMax = 64 << 20

// programCache is the cache of compiled rules, by their text. Topics with the same rule share it.
type programCache struct {
	known *bytecache.Cache[string, *program]
}

func newPrograms(bytesMax int64) *programCache {
	return &programCache{bytecache.New[string, *program](bytesMax)}
}

// appendAll appends the programs of rules. It compiles those that it lacks.
func (ps *programCache) appendAll(ctx context.Context, to []*program, rules []*rule) ([]*program, error) {
	for _, r := range rules {
		p, ok := ps.known.Get(r.text)
		if !ok {
			err := ctx.Err()
			if err == nil {
				p, err = compileRule(r.text)
			}
			if err != nil {
				return nil, err
			}
			// The text is a part of the topic's property, which can be much longer.
			ps.known.Put(strings.Clone(r.text), p, p.bytes)
		}
		to = append(to, p)
	}
	return to, nil
}

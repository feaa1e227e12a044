package source

import (
	"net"
	"sync"
)

// Admit reserves memory without waiting, or refuses it.
type Admit func(bytes int) (release func(), _ error)

// claimStepBytes is the least by which a claim grows. So small responses always pass.
const claimStepBytes = 64 << 10

// claim is the memory of decoded responses. It is safe for concurrent use.
type claim struct {
	admit Admit // nil counts nothing

	mu       sync.Mutex
	bytes    int
	releases []func()
	closed   bool
}

// raise reserves what the claim lacks for a response.
func (c *claim) raise(bytes int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	if c.admit == nil || bytes < c.bytes+claimStepBytes {
		return nil
	}
	release, err := c.admit(bytes - c.bytes)
	if err == nil {
		c.bytes, c.releases = bytes, append(c.releases, release)
	}
	return err
}

// release empties the claim. After the final one, a late response cannot raise it.
func (c *claim) release(final bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, release := range c.releases {
		release()
	}
	c.bytes, c.releases, c.closed = 0, nil, c.closed || final
}

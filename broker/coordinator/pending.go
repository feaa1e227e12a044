package coordinator

// PendingWrites returns how many writes to the logs of its partitions have no result yet.
func (c *Runtime[C]) PendingWrites() (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.shards { // a sum: the order does not matter
		n += s.flying
	}
	return n
}

package server

import (
	"cmp"
	"context"
	"os"

	"tidewater/broker/admin"
	"tidewater/internal/limit/memory"
)

// MemoryBytes returns Memory, or the default for this machine if that is 0.
func (c *Config) MemoryBytes() int64 {
	return cmp.Or(c.Memory, memory.ReadMachine(os.DirFS("/")).Default())
}

// memoryComponent reports the pools of memory, and keeps a broker's own process within its figure.
func (b *Broker) memoryComponent() Component {
	c := Component{Name: "memory", Metrics: b.memory.Metrics}
	if b.cfg.OwnsProcess {
		g := memory.NewGovernor(b.memory)
		// It runs from the beginning, because the replay of the journal needs memory, too.
		c.Open = func(context.Context) error { b.run(Loop{"memory", g.Run}); return nil }
		c.Problems = func() []admin.Source { return []admin.Source{{Kind: admin.ProblemMemory, Find: g.Problems}} }
	}
	return c
}

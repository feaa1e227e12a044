package archivetest

import (
	"bytes"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// RoundWithGap calls each step and writes a tail object after it. It then leaves the bucket as if
// these objects were one round whose first upload has not arrived. arrive completes that upload;
// without it, the gap is that of a crash. No cut names the round.
func (c *Cluster) RoundWithGap(steps ...func()) (arrive func()) {
	c.T.Helper()
	ctx := c.T.Context()
	all, err := manifest.ListSeries(ctx, c.Mem, c.Layout)
	c.must(err)
	s := all[len(all)-1]
	confirmed, err := manifest.Newest(ctx, c.Mem, c.Layout.TailPrefix(s), 0)
	c.must(err)
	for _, step := range steps {
		step()
		c.must(c.Tails.RunOnce(ctx))
	}
	numbers, err := manifest.Numbers(ctx, c.Mem, c.Layout.TailPrefix(s), confirmed+1)
	c.must(err)
	for i, n := range numbers {
		t, err := manifest.ReadTail(ctx, c.Mem, c.Layout, s, n)
		c.must(err)
		t.Confirmed = confirmed
		put := func() { c.must(c.Mem.Put(ctx, c.Layout.Tail(s, n), t.AppendTo(nil))) }
		if i > 0 {
			put()
			continue
		}
		c.must(c.Mem.Delete(ctx, c.Layout.Tail(s, n)))
		arrive = put
	}
	return arrive
}

// FillBytes appends a batch with one record of that size to a log.
func (c *Cluster) FillBytes(n, size int) {
	var b record.Builder
	b.Add(c.Clock.UnixMilli(), nil, bytes.Repeat([]byte{byte(n) + byte(c.Clock.Second())}, size))
	batch, err := b.Build(0)
	c.must(err)
	c.Logs[n].AppendBatch(batch)
}

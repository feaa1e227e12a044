package client

import (
	"context"
	"errors"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/loopback"
)

// Fetch reads at positions, once, from all their leaders. The leaders share opts.Bytes. The wait
// ends when one of them has records, and the partitions of the others then have no result.
func (c *Client) Fetch(ctx context.Context, positions []*PartitionPosition, opts loopback.FetchOptions) map[*PartitionPosition]loopback.FetchResult {
	asking, enough := context.WithCancel(ctx)
	defer enough()
	var mu sync.Mutex
	results := make(map[*PartitionPosition]loopback.FetchResult, len(positions))
	eachLeader(positions, (*PartitionPosition).leader, func(node int32, own []*PartitionPosition, leaders int) {
		share := opts
		share.Bytes = max(opts.Bytes/leaders, 1)
		fetched := c.Loopback.Fetch(asking, node, share, offsetsOf(own)...)
		mu.Lock()
		defer mu.Unlock()
		for i, got := range fetched {
			if got.Err != nil && !errors.As(got.Err, new(*loopback.Error)) && errors.Is(asking.Err(), context.Canceled) {
				return // the request was canceled, which says nothing about its leader
			}
			got.Err = leaderError(got.Err)
			results[own[i]] = got
			hasRecords := got.FetchResponseTopicPartition != nil && len(got.RecordBatches) > 0
			if opts.Wait > 0 && (hasRecords || errors.Is(got.Err, kerr.MessageTooLarge)) {
				enough()
			}
		}
	})
	return results
}

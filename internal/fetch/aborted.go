package fetch

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// AbortFilter returns a function that reports whether a batch has the records of an aborted
// transaction (KIP-98). list is from a Fetch with read_committed, and is sorted in place. The
// function must get each batch of that Fetch once and in order, also the markers.
func AbortFilter(list []kmsg.FetchResponseTopicPartitionAbortedTransaction) func(record.Batch) bool {
	slices.SortFunc(list, func(a, b kmsg.FetchResponseTopicPartitionAbortedTransaction) int {
		return cmp.Compare(a.FirstOffset, b.FirstOffset)
	})
	aborting := map[int64]bool{} // by producer
	return func(b record.Batch) bool {
		// The list only says where a transaction begins. It ends at its producer's next marker.
		for ; len(list) > 0 && list[0].FirstOffset <= int64(b.LastOffset()); list = list[1:] {
			aborting[list[0].ProducerID] = true
		}
		if b.Control() {
			delete(aborting, b.ProducerID())
		}
		return b.Transactional() && aborting[b.ProducerID()]
	}
}

package fetcher

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// suspects are the partitions that may have made a response too large. The connection refuses such
// a response unread, so the loop fetches them by halves until one fails alone. They are not feeds,
// because each refusal closes the connection and so ends all feeds.
type suspects map[sourcePartition]bool

// refused records that the response for feeds was too large. A single feed stops its topic.
func (s *suspects) refused(feeds []*feed, err error) {
	if *s = (suspects{}); len(feeds) == 1 {
		feeds[0].stop(remedyBatch, "the source cannot be copied from offset %d on: %v", feeds[0].askedAt, err)
		return
	}
	for _, f := range feeds {
		(*s)[f.sourcePartition] = true
	}
}

// narrow returns half of the suspects among feeds, or all feeds if none is a suspect.
func (s suspects) narrow(feeds []*feed) []*feed {
	if !slices.ContainsFunc(feeds, func(f *feed) bool { return s[f.sourcePartition] }) {
		return feeds
	}
	some := slices.DeleteFunc(slices.Clone(feeds), func(f *feed) bool { return !s[f.sourcePartition] })
	return some[:(len(some)+1)/2]
}

// answered removes the suspects that a response rules out. Only the first partition with records
// can exceed the size of a Fetch. So an empty answer proves nothing, unless all answers are empty.
func (s suspects) answered(feeds []*feed, answers map[*feed]*kmsg.FetchResponseTopicPartition, recordBytes int) {
	for _, f := range feeds {
		if p := answers[f]; recordBytes == 0 || p != nil && len(p.RecordBatches) > 0 {
			delete(s, f.sourcePartition)
		}
	}
}

package fetcher

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/link/source"
)

// hugeSource has a huge batch in the topics named so, and endless records in the busy ones. Like
// Kafka, it exceeds the size of a Fetch only for the first partition with records.
type hugeSource struct{ sent endlessSource }

func (s hugeSource) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	served := &kmsg.FetchRequest{}
	for _, t := range req.(*kmsg.FetchRequest).Topics {
		if strings.HasPrefix(t.Topic, "busy") {
			served.Topics = append(served.Topics, t)
		} else if strings.HasPrefix(t.Topic, "huge") && len(served.Topics) == 0 {
			return nil, source.ErrTooLarge
		}
	}
	return s.sent.Request(ctx, served)
}

// reopen replaces the feeds that have ended without a StopError, as linkFetcher.step does.
func reopen(t *testing.T, b *brokerLoop, topics []string, feeds map[string]*feed) {
	for _, topic := range topics {
		if f := feeds[topic]; f == nil || f.Err() != nil && !errors.As(f.Err(), new(*StopError)) {
			feeds[topic] = newFeed(t, topic)
			b.add(feeds[topic])
		}
	}
}

func TestHugeBatchStopsOnlyItsTopic(t *testing.T) {
	for _, topics := range []string{"huge busy", "busy huge idle busy2", "idle idle2 busy huge busy2 idle3 huge2 busy3"} {
		synctest.Test(t, func(t *testing.T) {
			sent, feeds := endlessSource{}, map[string]*feed{}
			b := newLoop(hugeSource{sent}, 0)
			for range 10 {
				clear(sent)
				reopen(t, b, strings.Fields(topics), feeds)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				b.run(ctx)
				cancel()
			}
			for topic, f := range feeds {
				if huge := strings.HasPrefix(topic, "huge"); huge != strings.Contains(fmt.Sprint(f.Err()), remedyBatch) || !huge && f.Err() != nil {
					t.Errorf("%s: topic %s has the error %v", topics, topic, f.Err())
				}
			}
			if sent["busy"] < 90 {
				t.Errorf("%s: in the last second, the source has sent %v", topics, sent)
			}
		})
	}
}

package group

import (
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/testalloc"
)

// Each string of a request that stays could keep a whole span of the heap.
func TestDefragmentFreesTheStringsOfRequests(t *testing.T) {
	w, texts, none := newWorld(t), new(testalloc.Texts), args{&datadriven.TestData{}}
	w.topic(strings.Clone(texts.New("topic")), 2)
	submit := func(req kmsg.Request) {
		w.c.Submit(Client{ID: texts.New("client")}, req, func(kmsg.Response) {})
		w.settle()
	}
	func() { // the requests end with it
		submit(&kmsg.OffsetCommitRequest{Version: 8, Group: "offsets", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: texts.New("topic"),
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: 1, Offset: 5, Metadata: new(texts.New("metadata"))}}}}})
		w.c.SubmitTransactional(Client{}, &kmsg.TxnOffsetCommitRequest{Version: 3, Group: "open", ProducerID: 7, Generation: -1,
			Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: texts.New("topic"),
				Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Partition: 1, Offset: 5, Metadata: new(texts.New("open metadata"))}}}}},
			logio.Guard{ID: 1}, func(kmsg.Response) {})
		submit(&kmsg.JoinGroupRequest{Version: 3, Group: "classic", SessionTimeoutMillis: 30_000, RebalanceTimeoutMillis: 30_000,
			ProtocolType: texts.New("type"), Protocols: []kmsg.JoinGroupRequestProtocol{{Name: texts.New("protocol")}}})

		consumer := w.beatRequest(none, "consumers", "m")
		consumer.RackID, consumer.SubscribedTopicRegex = new(texts.New("consumer's rack")), new(texts.New("regex"))
		consumer.SubscribedTopicNames = []string{texts.New("subscribed")}
		submit(consumer)
		submit(&kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: "shares", MemberID: "m", RackID: new(texts.New("share's rack")),
			SubscribedTopicNames: []string{texts.New("shared")}})
		streams := w.streamsRequest(none, "streams", "m")
		streams.RackID, streams.ProcessID = new(texts.New("streams' rack")), new(texts.New("process"))
		streams.UserEndpoint = &kmsg.StreamsGroupHeartbeatRequestUserEndpoint{Host: texts.New("host")}
		streams.ClientTags = []kmsg.StreamsGroupHeartbeatRequestClientTag{{Key: texts.New("key"), Value: texts.New("value")}}
		submit(streams)
		submit(&kmsg.StreamsGroupTopologyDescriptionUpdateRequest{Group: "streams", MemberID: "m",
			TopologyDescription: kmsg.TopologyDescription{Subtopologies: []kmsg.TopologyDescriptionSubtopology{{SubtopologyID: texts.New("description")}}}})
	}()
	w.advance(5 * time.Second) // the first rebalance ends
	if kept := texts.Kept(); len(kept) != 21 {
		t.Fatalf("the groups keep %d strings: %q", len(kept), kept)
	}
	if w.c.Defragment(); len(texts.Kept()) > 0 {
		t.Errorf("these were not moved: %q", texts.Kept())
	}
	w.checkRoom()

	// The committed and the open offset are unchanged.
	w.c.EndTransaction(0, logio.Marker{ProducerID: 7, Commit: true}, func(error) {})
	w.settle()
	for id, metadata := range map[string]string{"offsets": "metadata", "open": "open metadata"} {
		w.c.With(id, func(k *core) {
			got := k.groups[id].offsets
			if o := got[topicPartition{texts.New("topic"), 1}]; len(got) != 1 || o.offset != 5 || o.metadata != texts.New(metadata) {
				t.Errorf("group %s has %+v", id, got)
			}
		})
	}
}

package kafka

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/security/auth"
)

func streamsBeat(g, source, changelog string) *kmsg.StreamsGroupHeartbeatRequest {
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group, req.Topology = g, &kmsg.StreamsGroupHeartbeatRequestTopology{Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{
		{SubtopologyID: "0", SourceTopics: []string{source}, StateChangelogTopics: []kmsg.TopicInfo{{Topic: changelog}}}}}
	return req
}

// Shows that the internal topics of an application are there when its member's heartbeat
// is answered, that the answer says why one is not, and that a member cannot name
// internal topics of the broker.
func TestInternalTopicsAreMade(t *testing.T) {
	see := func(name string) auth.ACL {
		return auth.ACL{Resource: auth.Topic, Name: name, Operation: auth.Describe}
	}
	w := open(t, func(c *Config) {
		c.Authorizer = rulesOf(auth.ACL{Resource: auth.Group, Name: "g", Operation: auth.Read}, see("mine"),
			see("g-changelog"), see("other"), see("__consumer_offsets"), see("a b"),
			auth.ACL{Resource: auth.Topic, Name: "g-", Pattern: auth.Prefixed, Operation: auth.Create})
	})
	c := w.dial(t)
	beat := func(req *kmsg.StreamsGroupHeartbeatRequest) *kmsg.StreamsGroupHeartbeatResponse {
		t.Helper()
		c.send(frameOf(1, req))
		return c.answer(1, req).(*kmsg.StreamsGroupHeartbeatResponse)
	}
	for _, line := range []struct {
		missing group.InternalTopic
		want    string
	}{
		{group.InternalTopic{Name: "g-changelog", Partitions: 3, ReplicationFactor: -1, Configs: map[string]string{"cleanup.policy": "compact"}}, "missing"},
		{group.InternalTopic{Name: "g-changelog", Partitions: 3, ReplicationFactor: -1}, "missing"}, // another member's heartbeat made it
		{group.InternalTopic{Name: "other", Partitions: 3, ReplicationFactor: -1}, "missing; Unauthorized to CREATE on topics other."},
		{group.InternalTopic{Name: "g-many", Partitions: 3, ReplicationFactor: 9}, "missing; Creation failed: g-many ("},
	} {
		w.groups.mu.Lock()
		w.groups.missing = []group.InternalTopic{line.missing}
		w.groups.mu.Unlock()
		got := beat(streamsBeat("g", "mine", "g-changelog"))
		if got.ErrorCode != 0 || len(got.Status) != 1 || !strings.HasPrefix(got.Status[0].StatusDetail, line.want) ||
			line.want == "missing" && got.Status[0].StatusDetail != line.want {
			t.Errorf("%+v: %+v", line.missing, got)
		}
	}
	if made := w.cluster.TopicByName("g-changelog"); made == nil || len(made.Partitions) != 3 || made.Configs["cleanup.policy"] != "compact" {
		t.Errorf("made %+v", made)
	}
	for _, line := range []struct {
		req  *kmsg.StreamsGroupHeartbeatRequest
		want *kerr.Error
	}{
		{streamsBeat("g", "mine", cluster.ConsumerOffsetsTopic), kerr.StreamsInvalidTopology},
		{streamsBeat("g", "a b", "g-changelog"), kerr.StreamsInvalidTopology},
	} {
		if got := beat(line.req); got.ErrorCode != line.want.Code {
			t.Errorf("%+v: %v, want %v", line.req.Topology, kerr.ErrorForCode(got.ErrorCode), line.want)
		}
	}
}

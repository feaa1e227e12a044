package auditlog

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func leave(memberID string) kmsg.Request {
	return &kmsg.LeaveGroupRequest{Group: "g", Members: []kmsg.LeaveGroupRequestMember{{MemberID: memberID, InstanceID: new("i")}}}
}

func TestKafkaOutcomes(t *testing.T) {
	trim := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
		{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: 0, Offset: 5}, {Partition: 1, Offset: -1}}},
	}}
	trimmed := func(first, second int16) kmsg.Response {
		return &kmsg.DeleteRecordsResponse{Topics: []kmsg.DeleteRecordsResponseTopic{
			{Topic: "t", Partitions: []kmsg.DeleteRecordsResponseTopicPartition{{ErrorCode: first}, {Partition: 1, ErrorCode: second, LowWatermark: 9}}},
		}}
	}
	twice := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
		{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: -1}, {Offset: 0}}},
	}}
	trimmedTwice := &kmsg.DeleteRecordsResponse{Topics: []kmsg.DeleteRecordsResponseTopic{
		{Topic: "t", Partitions: []kmsg.DeleteRecordsResponseTopicPartition{{LowWatermark: 9}, {LowWatermark: 9}}},
	}}
	reset := &kmsg.OffsetCommitRequest{Group: "g", Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "mine", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}}},
		{Topic: "theirs", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 2}}},
	}}
	partly := &kmsg.OffsetCommitResponse{Topics: []kmsg.OffsetCommitResponseTopic{
		{Topic: "mine", Partitions: []kmsg.OffsetCommitResponseTopicPartition{{}}},
		{Topic: "theirs", Partitions: []kmsg.OffsetCommitResponseTopicPartition{{ErrorCode: kerr.TopicAuthorizationFailed.Code}}},
	}}
	const event = "topic.delete-records topic t "
	const first = event + `failed {"before":{"0":5}} OFFSET_OUT_OF_RANGE` + "\n"
	elsewhere, invalid := kerr.NotLeaderForPartition.Code, kerr.OffsetOutOfRange.Code
	left := &kmsg.LeaveGroupResponse{Members: []kmsg.LeaveGroupResponseMember{{InstanceID: new("i")}}}
	for _, c := range []struct {
		request  kmsg.Request
		response kmsg.Response
		want     string
	}{
		{trim, trimmed(0, 0), event + `success {"before":{"0":5,"1":9}}`},
		{trim, trimmed(invalid, 0), first + event + `success {"before":{"1":9}}`},
		{trim, trimmed(invalid, kerr.RequestTimedOut.Code), first + event + `unknown {"before":{"1":-1}} REQUEST_TIMED_OUT`},
		{trim, trimmed(elsewhere, invalid), event + `failed {"before":{"1":-1}} OFFSET_OUT_OF_RANGE`},
		{twice, trimmedTwice, event + `success {"before":{"0":9}}` + "\n" + event + `success {"before":{"0":0}}`},
		{reset, partly, `group.set-offsets group g success {"offsets":{"mine":{"0":1}}}` + "\n" +
			`group.set-offsets group g denied {"offsets":{"theirs":{"0":2}}} TOPIC_AUTHORIZATION_FAILED`},
		{trim, trimmed(elsewhere, elsewhere), ""},
		{&kmsg.DeleteGroupsRequest{Groups: []string{"g"}}, nil, "group.delete group g unknown the connection ended before the response"},
		{leave(""), left, `group.remove-members group g success {"members":["i"]}`},
	} {
		if got := describeAll(slices.Collect(KafkaEvents(KafkaCall{Request: c.request, Response: c.response}))); got != c.want {
			t.Errorf("%q, want %q", got, c.want)
		}
	}
}

// A consumer without a membership has a few events when it starts, and a member has none.
func TestCommitsOfConsumersAreRoutine(t *testing.T) {
	var c Commits
	now := time.Unix(1e9, 0)
	resp := &kmsg.OffsetCommitResponse{Topics: []kmsg.OffsetCommitResponseTopic{{Partitions: make([]kmsg.OffsetCommitResponseTopicPartition, 1)}}}
	recorded := func(group string, generation int32, commits int, every time.Duration) (n int) {
		for range commits {
			now = now.Add(every)
			if req := (&kmsg.OffsetCommitRequest{Group: group, Generation: generation}); !c.Routine(req, now) {
				c.Note(req, resp, now)
				n++
			}
		}
		return n
	}
	got := []int{recorded("member", 4, 100, time.Hour), recorded("assigned", -1, 1000, 5*time.Second), recorded("reset", -1, 5, time.Hour)}
	if want := []int{0, seriesEventsMax, 5}; !slices.Equal(got, want) {
		t.Errorf("%v events, want %v", got, want)
	}
	if !c.Routine(leave("its own id"), now) || c.Routine(leave(""), now) {
		t.Error("only a member that leaves by itself is routine")
	}
	// MirrorMaker commits for each of many groups, round after round.
	const groups = 1000
	events := 0
	for n := range 10 * groups {
		events += recorded(fmt.Sprint("mirrored-", n%groups), -1, 1, time.Minute/groups)
	}
	if events != seriesEventsMax*groups {
		t.Errorf("%d events for %d mirrored groups", events, groups)
	}
	resp.Topics[0].Partitions[0].ErrorCode = kerr.CoordinatorLoadInProgress.Code
	recorded("repeated", -1, 10, time.Second)
	if resp.Topics[0].Partitions[0].ErrorCode = 0; recorded("repeated", -1, 1, time.Second) != 1 {
		t.Error("the attempts before a reset have hidden it")
	}
}

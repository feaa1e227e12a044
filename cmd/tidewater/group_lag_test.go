package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The command describes groups of the consumer protocol and share groups, too.
func TestGroupsOfEachProtocolAreDescribed(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.start(0)
	must(t, "", "topic", "create", "jobs", "-p", "2", bs.kafka())
	must(t, "one\ntwo\nthree\n", "produce", "jobs", "-p", "0", bs.kafka())
	must(t, "one\ntwo\n", "produce", "jobs", "-p", "1", bs.kafka())
	must(t, "", "group", "seek", "web", "jobs", "--partition", "0", "--to", "1", bs.kafka())
	k, err := kgo.NewClient(kgo.SeedBrokers(bs.list("kafka-addr", nil)))
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	join := &kmsg.ConsumerGroupHeartbeatRequest{Group: "web", MemberID: "member-1", RebalanceTimeoutMillis: 60_000,
		SubscribedTopicNames: []string{"jobs"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
	if resp, err := join.RequestWith(ctx, k); err != nil || resp.ErrorCode != 0 {
		t.Fatalf("join: %+v, %v", resp, err)
	}
	set, err := kadm.NewClient(k).AlterShareGroupOffsets(ctx, "workers", kadm.Offsets{"jobs": {0: {Topic: "jobs", At: 2}}})
	if err := errors.Join(err, set["jobs"][0]); err != nil {
		t.Fatal(err)
	}
	for group, want := range map[string]string{
		"web":     "jobs 0 1 3 2 member-1 Stable jobs 1 -1 2 2 member-1 Stable",
		"workers": "jobs 0 2 3 1 - Empty",
	} {
		out, said, err := cli(t, "", "group", "describe", group, bs.kafka())
		if !strings.HasSuffix(strings.Join(strings.Fields(out), " "), "State "+want) {
			t.Errorf("group %s: %s%s%v; want %s", group, out, said, err, want)
		}
	}
	refused(t, []string{"group", "describe", "absent", bs.kafka()}, kerr.GroupIDNotFound.Message)
}

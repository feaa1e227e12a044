package client

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// A topic can grow after a consumer has reserved its memory, or while a request waits.
func TestRefreshKeepsOnlyLeaders(t *testing.T) {
	count := 1
	c := New(1, func(context.Context, auth.Client, int32, kmsg.Request) (kmsg.Response, error) {
		partitions := make([]kmsg.MetadataResponseTopicPartition, count)
		partitions[count-1].Leader = 7
		return &kmsg.MetadataResponse{Version: 12, Topics: []kmsg.MetadataResponseTopic{{Topic: new("t"), Partitions: partitions}}}, nil
	}).As(auth.Client{Principal: "User:a", Host: "10.0.0.1"})
	topic, err := c.Topic(t.Context(), "t", false)
	if err != nil {
		t.Fatal(err)
	}
	topic.KeepOnlyLeaders()
	count = 4000
	if err := c.Refresh(t.Context(), topic); err != nil || topic.leader(3999) != 7 || topic.Partitions != nil {
		t.Errorf("the leader is %d, and %d descriptions stay: %v", topic.leader(3999), len(topic.Partitions), err)
	}
}

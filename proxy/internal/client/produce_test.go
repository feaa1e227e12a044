package client

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// A request reserves memory for its records, but not for a long reason for each.
func TestRefusedRecordsKeepFewReasons(t *testing.T) {
	reason := strings.Repeat("x", 1<<10)
	refusal := kmsg.ProduceResponseTopicPartition{ErrorCode: kerr.InvalidRecord.Code}
	for i := range int32(100) {
		refusal.ErrorRecords = append(refusal.ErrorRecords, kmsg.ProduceResponseTopicPartitionErrorRecord{RelativeOffset: i, ErrorMessage: &reason})
	}
	c := New(1, func(context.Context, auth.Client, int32, kmsg.Request) (kmsg.Response, error) {
		return &kmsg.ProduceResponse{Topics: []kmsg.ProduceResponseTopic{{Partitions: []kmsg.ProduceResponseTopicPartition{refusal}}}}, nil
	}).As(auth.Client{Principal: "User:a", Host: "10.0.0.1"})
	records := make([]Record, 1000)
	c.Produce(t.Context(), &Topic{Leaders: []int32{1}}, records)
	for i, r := range records {
		if !errors.Is(r.Err, kerr.InvalidRecord) || strings.Contains(r.Err.Error(), reason) != (i < 32) {
			t.Fatalf("record %d: got %.100v", i, r.Err)
		}
	}
}

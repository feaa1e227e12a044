package main

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// consume waits for a new leader, and for nothing else.
func TestOffsetsAreListedAgainWhileALeaderChanges(t *testing.T) {
	t.Parallel()
	answers := []error{kerr.NotLeaderForPartition, kerr.LeaderNotAvailable, kerr.OffsetNotAvailable, kerr.TopicAuthorizationFailed, nil}
	_, err := fromLeaders(t.Context(), func() (kadm.ListedOffsets, error) {
		answer := answers[0]
		answers = answers[1:]
		return kadm.ListedOffsets{"t": {0: {Err: answer}}}, nil
	})
	if !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Error(err)
	}
}

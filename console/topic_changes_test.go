package console

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// Shows that a trim waits for a partition that is between two leaders, but not for ever, and that
// it deletes only once in the other partitions.
func TestTrimWaitsForALeader(t *testing.T) {
	for name, c := range map[string]struct {
		fault      error
		faults     int // how often partition 1 answers with the fault
		done, asks int
		want       error
	}{
		"an election":      {kerr.LeaderNotAvailable, 3, 2, 4, nil},
		"a broker is down": {kerr.LeaderNotAvailable, 1000, 1, trimAttempts, kerr.LeaderNotAvailable},
		"a wrong offset":   {kerr.OffsetOutOfRange, 1, 1, 1, kerr.OffsetOutOfRange},
	} {
		synctest.Test(t, func(t *testing.T) {
			asked := map[int32]int{}
			send := func(_ context.Context, offsets kadm.Offsets) (kadm.DeleteRecordsResponses, error) {
				results := kadm.DeleteRecordsResponses{"t": {}}
				offsets.Each(func(o kadm.Offset) {
					r := kadm.DeleteRecordsResponse{Topic: o.Topic, Partition: o.Partition}
					if asked[o.Partition]++; o.Partition == 1 && asked[1] <= c.faults {
						r.Err = c.fault
					}
					results["t"][o.Partition] = r
				})
				return results, nil
			}
			offsets := kadm.Offsets{}
			offsets.AddOffset("t", 0, -1, -1)
			offsets.AddOffset("t", 1, -1, -1)
			done, err := deleteRecords(t.Context(), send, offsets)
			if done != c.done || !errors.Is(err, c.want) || asked[0] != 1 || asked[1] != c.asks {
				t.Errorf("%s: done in %d partitions with %v after the requests %v", name, done, err, asked)
			}
		})
	}
}

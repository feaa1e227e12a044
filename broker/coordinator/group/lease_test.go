package group

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/logtest"
	"tidewater/internal/logio"
)

// The coordinator's log never has a lease. It loads after one confirmation, and returns stable
// offsets to each request that has awaited its own.
func TestStableOffsetsWithoutALease(t *testing.T) {
	w := newWorld(t)
	w.log.Lease = logtest.Lease{Ended: true, Confirmed: w.now}
	w.open(0)
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group, req.RequireStable = 7, "g", true
	cl := Client{Arrived: w.now.Add(time.Second)}
	for _, want := range []int16{kerr.NotCoordinator.Code, 0} {
		resp, err := w.c.Do(t.Context(), cl, req)
		if err != nil || resp.(*kmsg.OffsetFetchResponse).ErrorCode != want {
			t.Errorf("got %+v and %v, want the code %d", resp, err, want)
		}
		w.c.AwaitLeader(logio.WithArrival(t.Context(), logio.Arrival{At: cl.Arrived, Wait: time.Second}), "g")
	}
}

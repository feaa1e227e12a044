package tables

import (
	"context"
	"testing"
	"testing/synctest"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/logio"
)

// lapsingReplica refuses its first reads.
type lapsingReplica struct {
	Replica
	leading  bool
	refusals int
}

func (l *lapsingReplica) Leadership() multiraft.Leadership {
	return multiraft.Leadership{Leading: l.leading}
}

func (l *lapsingReplica) Read(context.Context, logio.ReadRequest) (res logio.ReadResult, _ error) {
	if l.refusals--; l.refusals >= 0 {
		return res, logio.ErrNotAvailable
	}
	return res, nil
}

func TestReadOutlastsABriefLapseOfItsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for replica, succeeds := range map[lapsingReplica]bool{
			{leading: true, refusals: 3}: true, {leading: true, refusals: readAttempts}: false, {refusals: 1}: false,
		} {
			if _, err := (patientReplica{&replica}).Read(t.Context(), logio.ReadRequest{}); (err == nil) != succeeds {
				t.Errorf("%+v: %v", replica, err)
			}
		}
	})
}

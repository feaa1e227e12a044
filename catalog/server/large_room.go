package server

import (
	"context"
	"errors"
	"fmt"

	"tidewater/catalog"
	"tidewater/internal/limit/fair"
)

// A committer learns only from its next load or commit that an engine has made its table large, and
// dozens of committers run at once. So callers in this process share largeRoomBytes for metadata
// above largeBytes. Both are in the unit of entry.bytes; a commit takes about eight times as much.
const largeBytes, largeRoomBytes = 512 << 10, 16 << 20

// errNoRoom does not leave inLargeRoom.
var errNoRoom = errors.New("other large tables are being loaded or committed")

// newLargeRoom returns the limit for inLargeRoom. The last table that gets room can exceed it. With
// the overdraft, a table of up to 1 MiB does not wait for the huge ones of another user.
func newLargeRoom() *fair.Limit { return fair.New(fair.Config{Max: largeRoomBytes, Overdraft: true}) }

// largeShare is what one call of inLargeRoom holds and needs.
type largeShare struct {
	fair.Share
	wanted int64
}

type largeShareKey struct{}

// inLargeRoom calls work, and calls it again if it has ended with the error of reserveLarge. It
// waits in between, so a waiter holds no metadata and no other turn. Clients take turns
// (fair.WithClient).
func inLargeRoom(ctx context.Context, room *fair.Limit, work func(context.Context) error) error {
	share := new(largeShare)
	room.Join(&share.Share, fair.ClientOf(ctx))
	defer share.Leave()
	ctx = context.WithValue(ctx, largeShareKey{}, share)
	for {
		if err := work(ctx); !errors.Is(err, errNoRoom) {
			return err
		}
		share.Add(-share.Used())
		if n, _ := share.Take(ctx, share.wanted, share.wanted); n == 0 {
			return fmt.Errorf("wait for other large tables: %w", ctx.Err())
		}
	}
}

// reserveLarge takes room for metadata without waiting. Outside inLargeRoom it does nothing.
func reserveLarge(ctx context.Context, bytes int64) error {
	share, _ := ctx.Value(largeShareKey{}).(*largeShare)
	if bytes = min(bytes, largeRoomBytes); share == nil || bytes <= max(share.Used(), largeBytes) {
		return nil
	}
	if held := share.Used(); !share.TryTake(bytes - held) {
		// The table may grow during each wait. Doubling limits the number of waits.
		share.wanted = min(max(bytes, 2*held), largeRoomBytes)
		return errNoRoom
	}
	return nil
}

// claimAboveBytes is the size of metadata from which work on them needs free memory. The limits do
// not suffice, because one request, one caller in this process and one cached table can each exceed
// theirs.
const claimAboveBytes = 4 << 20

// claimMemory claims memory for one step on metadata of this size: to decode them, to apply
// updates, or to encode the result. The other tables of a request count toward claimAboveBytes.
// release is never nil. The error is catalog.ErrUnavailable.
func (s *Server) claimMemory(ctx context.Context, bytes int64) (release func(), err error) {
	if max(bytes, reservationOf(ctx).loaded()) <= claimAboveBytes {
		return func() {}, nil
	}
	release, ok := s.cfg.Memory.Claim(cachedFactor * bytes)
	if !ok {
		err = fmt.Errorf("%w: the broker has too little free memory for %d bytes of table metadata: try again later, or raise its setting memory",
			catalog.ErrUnavailable, bytes)
	}
	return release, err
}

package server

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/semaphore"

	"tidewater/catalog"
)

// A committer learns only from its next load or commit that an engine has made its table large, and
// dozens of committers run at once. So callers in this process share largeRoomBytes for metadata
// above largeBytes. Both are in the unit of entry.bytes; a commit takes about eight times as much.
const largeBytes, largeRoomBytes = 512 << 10, 16 << 20

// errNoRoom does not leave inLargeRoom.
var errNoRoom = errors.New("other large tables are being loaded or committed")

// largeShare is what one call of inLargeRoom holds and needs.
type largeShare struct {
	room         *semaphore.Weighted
	held, wanted int64
}

type largeShareKey struct{}

// inLargeRoom calls work, and calls it again if it has ended with the error of reserveLarge. It
// waits in between, so a waiter holds no metadata and no other turn.
func inLargeRoom(ctx context.Context, room *semaphore.Weighted, work func(context.Context) error) error {
	share := &largeShare{room: room}
	defer func() { room.Release(share.held) }()
	ctx = context.WithValue(ctx, largeShareKey{}, share)
	for {
		if err := work(ctx); !errors.Is(err, errNoRoom) {
			return err
		}
		room.Release(share.held)
		share.held = 0
		if err := room.Acquire(ctx, share.wanted); err != nil {
			return fmt.Errorf("wait for other large tables: %w", err)
		}
		share.held = share.wanted
	}
}

// reserveLarge takes room for metadata without waiting. Outside inLargeRoom it does nothing.
func reserveLarge(ctx context.Context, bytes int64) error {
	share, _ := ctx.Value(largeShareKey{}).(*largeShare)
	if bytes = min(bytes, largeRoomBytes); share == nil || bytes <= max(share.held, largeBytes) {
		return nil
	}
	if !share.room.TryAcquire(bytes - share.held) {
		// The table may grow during each wait. Doubling limits the number of waits.
		share.wanted = min(max(bytes, 2*share.held), largeRoomBytes)
		return errNoRoom
	}
	share.held = bytes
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

package objstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
)

// ErrUnfit: the store does not keep a promise that fencing rests on. Nothing
// may be tiered to it.
var ErrUnfit = errors.New("object store is not fit for tiering (see docs/operations/stores.md)")

const (
	probeRounds  = 3
	probeWriters = 4
)

// Probe races conditional writes on the store and checks that exactly one of
// each race wins, that it stays, and that lists and ranges show it. nonce makes
// the keys unique among probes that run at the same time. It is run once when
// a bucket is taken into use. It starts goroutines and waits for them.
//
// A store that ignores If-None-Match answers success to all, and is refused by
// name (ErrUnfit).
func Probe(ctx context.Context, s Store, nonce string) error {
	for round := range probeRounds {
		key := fmt.Sprintf("probe/%s/%d", nonce, round)
		if err := probeRace(ctx, s, key); err != nil {
			return err
		}
	}
	if err := probeList(ctx, s, "probe/"+nonce+"/list/"); err != nil {
		return err
	}
	if _, err := s.Now(ctx); err != nil {
		return fmt.Errorf("probe the store's clock: %w", err)
	}
	return nil
}

// ProbeAgain races conditional writes once. It is run whenever a bucket that was probed before is
// opened for writing: its objects may have been copied to a store that ignores conditions.
func ProbeAgain(ctx context.Context, s Store, nonce string) error {
	return probeRace(ctx, s, fmt.Sprintf("probe/%s/again", nonce))
}

// probeList checks that lists are sorted and begin where they are asked to: who
// owns a partition is read from what stands after its newest manifest. Directory
// buckets of S3 Express do neither.
func probeList(ctx context.Context, s Store, prefix string) error {
	// The list starts after the second key. A client of a store with an inclusive start drops the key
	// that it starts after, so a store that ignores the start would pass with the first.
	keys := []string{prefix + "1", prefix + "2", prefix + "3", prefix + "4", prefix + "0"}
	for _, i := range []int{2, 0, 4, 3, 1} {
		if err := s.Put(ctx, keys[i], nil); err != nil {
			return fmt.Errorf("probe write: %w", err)
		}
	}
	page, err := s.List(ctx, prefix, keys[0], 2)
	if err != nil {
		return fmt.Errorf("probe list: %w", err)
	}
	if len(page.Objects) != 2 || page.Objects[0].Key != keys[1] || page.Objects[1].Key != keys[2] || !page.More {
		return fmt.Errorf("%w: a list of two keys after %s gives %v, more: %t; the store's lists are not sorted, or ignore start-after",
			ErrUnfit, keys[0], page.Objects, page.More)
	}
	return DeleteIfAllowed(ctx, s, keys...)
}

func probeRace(ctx context.Context, s Store, key string) error {
	bodies := make([][]byte, probeWriters)
	results := make([]error, probeWriters)
	var wg sync.WaitGroup
	for i := range probeWriters {
		bodies[i] = []byte(key + " by writer " + strconv.Itoa(i))
		wg.Go(func() { results[i] = s.PutIfAbsent(ctx, key, bodies[i]) })
	}
	wg.Wait()
	winner := -1
	for i, err := range results {
		switch {
		case err == nil && winner >= 0:
			return fmt.Errorf("%w: two conditional writes (If-None-Match: *) of %s both succeeded; the store ignores the condition", ErrUnfit, key)
		case err == nil:
			winner = i
		case errors.Is(err, errNotImplemented):
			return fmt.Errorf("%w: it rejects a conditional write (If-None-Match: *), or the encryption that sse requests: %v", ErrUnfit, err)
		case !errors.Is(err, ErrExists):
			return fmt.Errorf("probe conditional write: %w", err)
		}
	}
	if winner < 0 { // or the winner's reply was lost, and its second try found the key taken
		got, err := s.Get(ctx, key, 0, -1)
		if err != nil && !errors.Is(err, ErrNotFound) {
			return fmt.Errorf("probe read: %w", err)
		}
		winner = slices.IndexFunc(bodies, func(b []byte) bool { return bytes.Equal(b, got) })
	}
	if winner < 0 {
		return fmt.Errorf("%w: of %d conditional writes of %s none succeeded", ErrUnfit, probeWriters, key)
	}
	return probeReads(ctx, s, key, bodies[winner])
}

// probeReads checks that the winner's bytes stayed and removes them.
func probeReads(ctx context.Context, s Store, key string, want []byte) error {
	switch err := s.PutIfAbsent(ctx, key, []byte("late")); {
	case err == nil:
		return fmt.Errorf("%w: a conditional write over existing %s succeeds, want %v", ErrUnfit, key, ErrExists)
	case !errors.Is(err, ErrExists):
		return fmt.Errorf("probe a late conditional write: %w", err) // an outage or a quota says nothing about the store's promises
	}
	got, err := s.Get(ctx, key, 0, -1)
	if errors.Is(err, ErrNotFound) {
		return fmt.Errorf("%w: a read right after a write does not find %s; the store lacks read-after-write consistency", ErrUnfit, key)
	}
	if err != nil {
		return fmt.Errorf("probe read: %w", err)
	}
	if !bytes.Equal(got, want) {
		return fmt.Errorf("%w: %s holds %q, the winner of the race wrote %q", ErrUnfit, key, got, want)
	}
	part, err := s.Get(ctx, key, 2, 3)
	if err != nil {
		return fmt.Errorf("probe ranged read: %w", err)
	}
	if !bytes.Equal(part, want[2:5]) {
		return fmt.Errorf("%w: bytes 2-4 of %s are %q, want %q; the store ignores ranges", ErrUnfit, key, part, want[2:5])
	}
	page, err := s.List(ctx, key, "", 10)
	if err != nil {
		return fmt.Errorf("probe list: %w", err)
	}
	if len(page.Objects) != 1 || page.Objects[0].Key != key {
		return fmt.Errorf("%w: a list right after a write does not show %s", ErrUnfit, key)
	}
	return DeleteIfAllowed(ctx, s, key)
}

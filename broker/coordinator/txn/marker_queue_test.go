package txn

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
)

// Shows that a user with many addresses has few markers in flight, that another user does not wait
// for them, and that all are sent in the end.
func TestMarkersInFlightAreLimitedForEachUser(t *testing.T) {
	const transactions = 250
	for markers, want := range map[int]int{1: markingMax, markersMax / 2: 2, 2 * markersMax: 1} {
		s := &markerQueues{clients: map[fair.Client]*markerQueue{}}
		var releases []func()
		for i := range transactions {
			from := fair.Client{User: "eve", Address: netip.AddrFrom4([4]byte{10, 0, 0, byte(i)})}
			s.run(from, markers, func(release func()) { releases = append(releases, release) })
		}
		served := false
		s.run(fair.Client{User: "bob"}, 1, func(release func()) {
			served = true
			release()
		})
		if len(releases) != want || !served {
			t.Fatalf("%d transactions are in flight, want %d; the other user was served: %v", len(releases), want, served)
		}
		for i := range transactions {
			releases[i]()
		}
		if len(s.clients) != 0 {
			t.Errorf("%d queues are left", len(s.clients))
		}
	}
}

// The markers of a loaded id leave the common queue when its producer returns, and are sent once.
func TestReturningProducerDoesNotWaitForOtherLoadedIDs(t *testing.T) {
	w := openWorld(t)
	w.lead()
	var unblock func()
	w.c.Each(func(k *core) { k.markers.run(fair.Client{}, markersMax, func(release func()) { unblock = release }) })
	markers := func() int { return strings.Count(w.told(), "marker:") }
	w.advance(16 * time.Minute)
	before := markers()
	w.c.submit(fair.Client{User: "bob"}, initOf("a"), time.Time{}, -1, func(kmsg.Response) {})
	returned := markers()
	unblock()
	if after := markers(); before != 0 || returned != 1 || after != 0 {
		t.Errorf("%d markers before the request, %d with it and %d after it; want 0, 1 and 0", before, returned, after)
	}
}

func TestMarkersForAnUnavailablePartitionBackOff(t *testing.T) {
	w, sends := openWorld(t), 0
	w.c.cfg.Mark = func(_ logio.Marker, places []TopicPartition, done func([]TopicPartition)) {
		sends++
		done(places)
	}
	w.advance(20 * time.Minute)
	sends = 0
	if w.advance(time.Minute); sends < 10 || sends > 30 {
		t.Errorf("%d sends in a minute", sends)
	}
}

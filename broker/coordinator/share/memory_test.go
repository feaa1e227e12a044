package share

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
)

// Neither many groups nor many ranges exceed the limit, and an open share-partition goes on.
func TestMemoryOfSharePartitionsIsBounded(t *testing.T) {
	const limit = 64 << 10
	m, leader := newMemory(Reset{Earliest: true})
	m.append(t, 1000)
	s := leader()
	s.budget = fair.NewStorageLimit(limit)
	p := openShare(t, s, m)
	var err error
	for i := 0; i < 100 && err == nil; i++ {
		_, err = s.Open(t.Context(), Key{Group: fmt.Sprint(i)}, m)
	}
	if !errors.Is(err, ErrMemory) || s.Bytes() > limit {
		t.Errorf("many groups take %d bytes: %v", s.Bytes(), err)
	}
	fetchAs(t, p, "a", 1000)
	alternating := slices.Repeat([]int8{Release, Accept}, 500)
	if err := p.Acknowledge(t.Context(), "a", []Acknowledgement{{0, 999, alternating}}, false); !errors.Is(err, ErrMemory) {
		t.Errorf("many ranges: %v", err)
	}
	if err := p.Acknowledge(t.Context(), "a", []Acknowledgement{{0, 999, []int8{Accept}}}, false); err != nil {
		t.Errorf("one range: %v", err)
	}
	m.offsets.Epoch++
	if s.Step(); s.Bytes() != 0 {
		t.Errorf("%d bytes count without a share-partition", s.Bytes())
	}
}

// A thousand refused acknowledgements at once built their windows first, which took 2.8 GB.
func TestRefusedAcknowledgementBuildsNoWindow(t *testing.T) {
	const records = runsMax - 1000
	l := limits{deliveries: 5, charge: &charge{limit: fair.NewStorageLimit(1 << 20)}}
	w := window{end: records, runs: []run{{0, recordState{delivery: Acquired, count: 1, member: "m"}}}}
	acks := []Acknowledgement{{0, records - 1, slices.Repeat([]int8{Release, Accept}, records/2)}}
	allocations := testing.AllocsPerRun(3, func() {
		if err := w.acknowledge(time.Now(), l, "m", acks); !errors.Is(err, ErrMemory) {
			t.Errorf("got %v", err)
		}
	})
	if allocations > 2 { // the limit opens the accounts of the client
		t.Errorf("%v allocations", allocations)
	}
}

// Other partitions must see the memory of a window while an acknowledgement still builds it.
func TestAcknowledgementReservesItsWindow(t *testing.T) {
	const records = 1000
	limit := fair.NewStorageLimit(1 << 20)
	w := window{end: records, runs: []run{{0, recordState{delivery: Acquired, count: 1, member: "m"}}}}
	acks := []Acknowledgement{{0, records - 1, slices.Repeat([]int8{Release, Accept}, records/2)}}
	err := w.acknowledge(time.Now(), limits{deliveries: 5, charge: &charge{limit: limit}}, "m", acks)
	if err != nil || limit.Used() != records*runBytes {
		t.Errorf("%d runs count %d bytes: %v", len(w.runs), limit.Used(), err)
	}
}

// The offset after the largest one is negative. That once let the next range go back, and the
// acknowledgement never ended.
func TestAcknowledgementOfTheLargestOffsetIsRefused(t *testing.T) {
	if err := check([]Acknowledgement{{0, math.MaxInt64, []int8{Accept}}, {0, 0, []int8{Accept}}}, false); !errors.Is(err, ErrRequest) {
		t.Errorf("got %v", err)
	}
}

func TestLargeSessionTakesTurnsAndShrinks(t *testing.T) {
	parts := make([]record.PartitionID, turnPartsMax+10)
	for i := range parts {
		parts[i].Partition = int32(i)
	}
	var e session
	e.change(parts, nil)
	first := e.turn()
	if e.epoch++; len(first) != turnPartsMax || !slices.Equal(slices.Concat(first, e.turn()), parts) {
		t.Errorf("two requests read %d and %d partitions", len(first), len(e.turn()))
	}
	if e.change(nil, parts[1:]); cap(e.parts) > 10 {
		t.Errorf("one partition keeps the memory of %d", cap(e.parts))
	}
}

// A ShareFetch can wait for minutes. It must not keep a window that counts no more.
func TestForgottenSharePartitionWakesItsWaiters(t *testing.T) {
	m, leader := newMemory(Reset{Earliest: true})
	s := leader()
	p := openShare(t, s, m)
	before, after := make(chan struct{}, 1), make(chan struct{}, 1)
	defer p.Listen(before)()
	if len(before) > 0 {
		t.Fatal("woken without a reason")
	}
	s.drop(p)
	defer p.Listen(after)()
	if len(before) != 1 || len(after) != 1 {
		t.Errorf("wakes: %d for an earlier waiter, %d for a later one", len(before), len(after))
	}
}

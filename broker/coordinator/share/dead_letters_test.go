package share

import (
	"slices"
	"testing"
	"time"
)

// A record that fails waits for its letter through a change of leaders and through retention, and
// is not delivered again. An accepted record and a gap get no letter.
func TestFailedRecordsWaitForTheirLetters(t *testing.T) {
	m, _ := newMemory(Reset{})
	now := time.Unix(0, 0)
	leader := func() *Shares {
		return New(Config{Persister: m, Now: func() time.Time { return now }, Group: func(string) Group {
			return Group{Lock: time.Second, Deliveries: 2, InFlight: 5, Reset: Reset{Earliest: true}, DeadLetters: true}
		}})
	}
	acknowledge := func(p *Partition, a Acknowledgement) {
		t.Helper()
		if err := p.Acknowledge(t.Context(), "a", []Acknowledgement{a}, false); err != nil {
			t.Fatal(err)
		}
	}
	want := func(s *Shares, p *Partition, letters ...DeadLetter) {
		t.Helper()
		if got, err := p.Letters(t.Context(), 10); err != nil || !slices.Equal(got, letters) {
			t.Fatalf("the letters are %v, want %v: %v", got, letters, err)
		}
		if some := len(letters) > 0; some != (len(s.WithLetters()) == 1) || some != (len(s.LettersAdded()) == 1) {
			t.Fatalf("%d share-partitions have letters, and %d announcements wait", len(s.WithLetters()), len(s.LettersAdded()))
		}
	}
	m.append(t, 5)
	s := leader()
	p := openShare(t, s, m)
	fetchAs(t, p, "a", 10)
	want(s, p)
	acknowledge(p, Acknowledgement{0, 4, []int8{Reject, Accept, Gap, Release, Release}})
	fetchAs(t, p, "a", 10)
	acknowledge(p, Acknowledgement{3, 3, []int8{Release}})
	now = now.Add(time.Minute) // the lock of offset 4 expires
	s.Step()
	letters := []DeadLetter{{0, 1, true}, {3, 2, false}, {4, 2, false}}
	want(s, p, letters...)

	m.offsets.Epoch, m.offsets.LogStart = 2, 4
	s = leader()
	p = openShare(t, s, m)
	if got := fetchAs(t, p, "a", 10); len(got) > 0 {
		t.Fatalf("%v is delivered again", got)
	}
	want(s, p, letters...)

	// Waiting letters count as in flight, so they cannot grow without a limit.
	for range 3 {
		m.append(t, 1)
	}
	if got := fetchAs(t, p, "a", 10); !slices.Equal(got, []AcquiredRange{{5, 6, 1}}) {
		t.Errorf("%v is delivered while three letters wait", got)
	}
	p.Archive(letters)
	<-s.LettersAdded()
	want(s, p)
	if start := m.states[key].Start; start != 5 {
		t.Errorf("the stored start is %d, want 5", start)
	}
}

// A share-partition stays for its letters after the group's last member has gone, and no longer.
func TestLettersOutlastTheLastMember(t *testing.T) {
	m, _ := newMemory(Reset{})
	m.append(t, 1)
	s := New(Config{Persister: m, Group: func(string) Group { return Group{Lock: time.Minute, Reset: Reset{Earliest: true}, DeadLetters: true} }})
	member := Member{Group: key.Group, ID: "a"}
	if _, err := s.enter(member, Opening, Owner{}, time.Minute, nil, nil); err != nil {
		t.Fatal(err)
	}
	p := openShare(t, s, m)
	fetchAs(t, p, "a", 1)
	if err := p.Acknowledge(t.Context(), "a", []Acknowledgement{{0, 0, []int8{Reject}}}, false); err != nil {
		t.Fatal(err)
	}
	s.Leave(member)
	if s.Step(); len(s.WithLetters()) != 1 {
		t.Fatal("the letter is forgotten")
	}
	p.Archive([]DeadLetter{{Offset: 0}})
	s.Step()
	s.keep(t.Context())
	if s.Step(); len(s.all()) != 0 || m.states[key].Start != 1 {
		t.Errorf("%d share-partitions stay, and the stored start is %d", len(s.all()), m.states[key].Start)
	}
}

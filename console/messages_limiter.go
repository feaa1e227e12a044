package console

import (
	"context"
	"net/http"
	"sync"
	"time"
)

const (
	// readsMax limits the requests that read records at once. Each can hold about 100 MB for huge
	// batches, and usually holds a few.
	readsMax, readsPerPersonMax = 4, 2
	// searchesMax limits those of them that search. Each can keep a core busy, and have a filter's
	// process. A search gives up its turn after every searchBudget, so any number of them advance.
	searchesMax, searchesPerPersonMax = 2, 1
	// downloadsMax limits the requests that send records as a file. While it waits for the browser,
	// each holds a page of at most 16 MiB, or one larger record. It needs a read turn only to read.
	downloadsMax, downloadsPerPersonMax = 8, 1
	// messageTurnTimeout is how long a request waits for its turn.
	messageTurnTimeout = 10 * time.Second
)

// concurrencyLimiter limits how many requests do something at once, in total and for each person.
// Those that wait are served in order, and a person has no more places in that queue than turns.
type concurrencyLimiter struct {
	all       chan struct{}
	perPerson int

	mu     sync.Mutex
	people map[string]*userSlots // those who have a turn or wait for one
}

type userSlots struct {
	places   chan struct{}
	requests int
}

func newConcurrencyLimiter(total, perPerson int) *concurrencyLimiter {
	return &concurrencyLimiter{all: make(chan struct{}, total), perPerson: perPerson, people: map[string]*userSlots{}}
}

// do runs fn when it is the person's turn. It returns false if ctx ends first.
func (t *concurrencyLimiter) do(ctx context.Context, person string, fn func()) bool {
	t.mu.Lock()
	p := t.people[person]
	if p == nil {
		p = &userSlots{places: make(chan struct{}, t.perPerson)}
		t.people[person] = p
	}
	p.requests++
	t.mu.Unlock()
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if p.requests--; p.requests == 0 {
			delete(t.people, person)
		}
	}()
	for _, places := range []chan struct{}{p.places, t.all} {
		select {
		case places <- struct{}{}:
			defer func() { <-places }()
		case <-ctx.Done():
			return false
		}
	}
	fn()
	return true
}

// messageLimiters are the limits of the pages that read records.
type messageLimiters struct{ reads, searches, downloads *concurrencyLimiter }

func newMessageLimiters() messageLimiters {
	return messageLimiters{newConcurrencyLimiter(readsMax, readsPerPersonMax), newConcurrencyLimiter(searchesMax, searchesPerPersonMax),
		newConcurrencyLimiter(downloadsMax, downloadsPerPersonMax)}
}

// person returns the name under which the visitor takes turns.
func (v *pageRequest) person() string {
	if v.session == nil || v.session.user == "" {
		return string(v.who.Principal) + " at " + v.from.String() // people without names differ only by address
	}
	return string(v.who.Principal)
}

var errNoTurn = refuse(http.StatusTooManyRequests, "Too many searches and downloads are running on this broker. "+
	"Stop those in your other tabs, or try again in a moment.")

// withDownloadTurn runs fn, which reads some records and then sends them, within the limit for
// downloads. A browser that does not read delays only other downloads.
func withDownloadTurn(v *pageRequest, fn func() error) error {
	ctx, stop := context.WithTimeout(v.ctx, messageTurnTimeout)
	defer stop()
	err := errNoTurn
	v.console.messages.downloads.do(ctx, v.person(), func() { err = fn() })
	return err
}

// withReadTurn runs fn, which reads records, within the limits. fn must not wait for the browser.
func (v *pageRequest) withReadTurn(search bool, fn func() error) error {
	ctx, stop := context.WithTimeout(v.ctx, messageTurnTimeout)
	defer stop()
	person, err := v.person(), errNoTurn
	read := func() { v.console.messages.reads.do(ctx, person, func() { err = fn() }) }
	if search {
		v.console.messages.searches.do(ctx, person, read)
	} else {
		read()
	}
	return err
}

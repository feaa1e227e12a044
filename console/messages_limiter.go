package console

import (
	"context"
	"net/http"
	"time"

	"tidewater/internal/clientnet"
	"tidewater/internal/limit/fair"
)

const (
	// readsMax limits the requests that read records at once. Each can hold readBytes for huge
	// batches, and usually holds a few.
	readsMax, readBytes = 4, 100 << 20
	// searchesMax limits those of them that search. Each can keep a core busy, and have a filter's
	// process. A search gives up its turn after every searchBudget, so any number of them advance.
	searchesMax = 2
	// downloadsMax limits the requests that send records as a file. While it waits for the browser,
	// each holds a page of at most 16 MiB, or one larger record. It needs a read turn only to read.
	downloadsMax, downloadsPerPersonMax = 8, 1
	// messageTurnTimeout is how long a request waits for its turn.
	messageTurnTimeout = 10 * time.Second
)

// messageLimiters are the limits of the pages that read records. A read of records or of a table
// first takes the person's only turn in own, which is a part of the pool console_reads.
type messageLimiters struct{ own, reads, searches, downloads *fair.Capped }

func newMessageLimiters(own *fair.Capped) messageLimiters {
	return messageLimiters{own, fair.NewTurns(readsMax, 1), fair.NewTurns(searchesMax, 1), fair.NewTurns(downloadsMax, downloadsPerPersonMax)}
}

// person returns the name under which the visitor takes turns.
func (v *pageRequest) person() fair.Client {
	if v.session == nil || v.session.User == "" {
		// People without names differ only by address.
		return fair.Client{User: string(v.who.Principal) + " at " + clientnet.Of(v.from).String()}
	}
	return fair.Client{User: string(v.who.Principal)}
}

var errNoTurn = refuse(http.StatusTooManyRequests, "Too many searches, queries and downloads are running on this broker. "+
	"Stop those in your other tabs, or try again in a moment.")

// withDownloadTurn runs fn, which reads some records and then sends them, within the limit for
// downloads. A browser that does not read delays only other downloads.
func withDownloadTurn(v *pageRequest, fn func() error) error {
	ctx, stop := context.WithTimeout(v.ctx, messageTurnTimeout)
	defer stop()
	err := errNoTurn
	v.console.messages.downloads.Do(ctx, v.person(), func() { err = fn() })
	return err
}

// withReadTurn runs fn, which reads records, within the limits. fn must not wait for the browser.
func (v *pageRequest) withReadTurn(search bool, fn func() error) error {
	ctx, stop := context.WithTimeout(v.ctx, messageTurnTimeout)
	defer stop()
	person, err := v.person(), errNoTurn
	read := func() { v.console.messages.reads.Do(ctx, person, func() { err = fn() }) }
	if search {
		v.console.messages.own.Do(ctx, person, func() { v.console.messages.searches.Do(ctx, person, read) })
	} else {
		v.console.messages.own.Do(ctx, person, read)
	}
	return err
}

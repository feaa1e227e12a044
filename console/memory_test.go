package console

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/iceberg/deviation"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/testalloc"
)

func TestFormWithManyHeadersIsRefusedEarly(t *testing.T) {
	form := produceForm{Headers: strings.Repeat("a:\n", 1<<20)}
	testalloc.Bounded(func(t *testing.T) {
		if _, err := form.record("t", 1); err == nil {
			t.Error("the form was accepted")
		}
	})(t)
}

func TestFullPoolRefusesOnlyLargeFormsAndPages(t *testing.T) {
	v := &pageRequest{memory: new(fair.Share)}
	fair.New(fair.Config{Max: 100}).Join(v.memory, fair.Client{})
	v.memory.Add(100)
	ctx, stop := context.WithCancel(t.Context())
	stop() // a request that has to wait gives up
	for size, refused := range map[int64]bool{1000: false, formBytesMax: true} {
		v.r = &http.Request{ContentLength: size}
		if formErr, pageErr := v.reserveForm(ctx), v.growMemory(size); (formErr != nil) != refused || (pageErr != nil) != refused {
			t.Errorf("%d bytes: form: %v; page: %v", size, formErr, pageErr)
		}
	}
}

func TestPageIsRefusedWhileItGrows(t *testing.T) {
	v := &pageRequest{memory: new(fair.Share)}
	fair.New(fair.Config{Max: 100}).Join(v.memory, fair.Client{})
	v.memory.Add(100)
	list := slices.Repeat(deviation.List{{Text: strings.Repeat("x", 64<<10)}}, 1000)
	templates() // parsing them is no part of the measurement
	testalloc.Bounded(func(t *testing.T) {
		if err := v.fragment("table", "deviations", list); !errors.Is(err, errConsoleBusy) {
			t.Errorf("got %v", err)
		}
	})(t)
}

func TestPersonHasOneLargeReadAtATime(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	stop() // a request that has to wait gives up
	c := &Console{messages: newMessageLimiters(memory.New(0, nil).Turns(memory.ConsoleReads, readBytes)), tableReads: fair.New(fair.Config{Max: tableReadsMax})}
	table, same, other := &pageRequest{console: c, ctx: ctx}, &pageRequest{console: c, ctx: ctx}, &pageRequest{console: c, ctx: ctx}
	other.who.Principal = "User:other"
	read := func() error { return nil }
	if err := errors.Join(table.awaitTableRead(), other.withReadTurn(true, read)); err != nil {
		t.Fatal(err)
	}
	if same.withReadTurn(false, read) == nil || same.withReadTurn(true, read) == nil || same.awaitTableRead() == nil {
		t.Error("a person has two reads at once")
	}
	table.end()
	if err := same.withReadTurn(false, read); err != nil {
		t.Errorf("after the first read: %v", err)
	}
}

func TestPersonHasFewListingsAtATime(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	stop() // a request that has to wait gives up
	c := New(Config{Memory: memory.New(0, nil)})
	same, other := &pageRequest{console: c, ctx: ctx}, &pageRequest{console: c, ctx: ctx}
	other.who.Principal = "User:other"
	one := listing(func(*pageRequest) error { return nil })
	err := listing(listing(func(*pageRequest) error {
		if err := one(same); !errors.Is(err, errConsoleBusy) {
			t.Errorf("the third page: %v", err)
		}
		return one(other)
	}))(same)
	if err := errors.Join(err, one(same)); err != nil {
		t.Error(err)
	}
}

// net/http would wait for the body while it writes the answer, for as long as the client likes.
func TestAnswerDoesNotWaitForTheBodyOfAGet(t *testing.T) {
	server := httptest.NewServer(New(Config{Memory: memory.New(0, nil)}).Before(nil))
	defer server.Close()
	c, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(30 * time.Second))
	fmt.Fprint(c, "GET /static/none HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n")
	if answer, err := io.ReadAll(c); err != nil || !strings.HasPrefix(string(answer), "HTTP/1.1 404") {
		t.Errorf("got %q, %v", answer, err)
	}
}

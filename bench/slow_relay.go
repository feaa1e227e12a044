package main

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// The limits of a slowRelay: the bytes of all connections in both directions, and the delay
	// before each response.
	slowBytesPerSecond = 200e6
	slowDelay          = 20 * time.Millisecond
	// slowPieceBytes is how much one connection sends before the next one has its turn.
	slowPieceBytes = 256 << 10
	// slowCredit is how much unused time the relay makes up for. Without it, each sleep that ends late
	// would lower the rate.
	slowCredit = 5 * time.Millisecond
)

// slowRelay forwards HTTP/1.1 connections to the store, with the bandwidth and latency of a store
// in a cloud. It does not parse them: a response begins with the first bytes after a request.
type slowRelay struct {
	listener net.Listener
	target   string
	done     sync.WaitGroup
	// requests and bytes count what has passed.
	requests, bytes atomic.Int64

	mu   sync.Mutex
	free time.Time // when all bytes so far have passed
}

func startSlowRelay(target string) (*slowRelay, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("start relay: %w", err)
	}
	r := &slowRelay{listener: l, target: target}
	r.done.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			r.done.Go(func() { r.forward(client) })
		}
	})
	return r, nil
}

func (r *slowRelay) addr() string { return r.listener.Addr().String() }

// forward serves one connection until either side closes it.
func (r *slowRelay) forward(client net.Conn) {
	store, err := net.Dial("tcp", r.target)
	if err != nil {
		_ = client.Close()
		return
	}
	var asked atomic.Bool
	r.done.Go(func() { r.copy(store, client, func() { asked.Store(true) }) })
	r.copy(client, store, func() {
		if asked.Swap(false) {
			r.requests.Add(1)
			time.Sleep(slowDelay)
		}
	})
}

// copy calls before for each piece that it has read, and closes both connections at the end.
func (r *slowRelay) copy(to, from net.Conn, before func()) {
	defer to.Close()
	defer from.Close()
	piece := make([]byte, slowPieceBytes)
	for {
		n, err := from.Read(piece)
		if err != nil {
			return
		}
		before()
		time.Sleep(r.reserve(time.Now(), n))
		if _, err := to.Write(piece[:n]); err != nil {
			return
		}
	}
}

// reserve puts n bytes behind all earlier ones, and returns how long they have to wait.
func (r *slowRelay) reserve(now time.Time, n int) time.Duration {
	r.bytes.Add(int64(n))
	r.mu.Lock()
	defer r.mu.Unlock()
	if earliest := now.Add(-slowCredit); r.free.Before(earliest) {
		r.free = earliest
	}
	r.free = r.free.Add(time.Duration(float64(n) / slowBytesPerSecond * float64(time.Second)))
	return r.free.Sub(now)
}

// close waits for the end of all connections. Call it after the store has ended.
func (r *slowRelay) close() {
	_ = r.listener.Close()
	r.done.Wait()
}

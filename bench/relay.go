package main

import (
	"fmt"
	"io"
	"net"
	"sync"

	"golang.org/x/sys/unix"
)

// relay forwards TCP connections to the store and counts the bytes that clients send. The store's
// /proc/PID/io cannot replace it, because that file adds up sockets and files. Linux splices the
// bytes from one socket to the other without a copy.
type relay struct {
	listener *net.TCPListener
	target   string
	done     sync.WaitGroup

	mu          sync.Mutex
	open        map[*net.TCPConn]bool
	closedBytes int64 // sent on connections that are no longer open
}

func startRelay(target string) (*relay, error) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, fmt.Errorf("start relay: %w", err)
	}
	r := &relay{listener: l, target: target, open: map[*net.TCPConn]bool{}}
	r.done.Go(func() {
		for {
			client, err := l.AcceptTCP()
			if err != nil {
				return
			}
			r.done.Go(func() { r.forward(client) })
		}
	})
	return r, nil
}

func (r *relay) addr() string { return r.listener.Addr().String() }

// forward serves one connection until either side closes it. It ignores errors: the client gets a
// closed connection, and reports that.
func (r *relay) forward(client *net.TCPConn) {
	defer client.Close()
	store, err := net.Dial("tcp", r.target)
	if err != nil {
		return
	}
	defer store.Close()
	r.mu.Lock()
	r.open[client] = true
	r.mu.Unlock()
	r.done.Go(func() {
		_, _ = io.Copy(client, store)
		_ = client.CloseRead() // ends the copy below
	})
	sent, _ := io.Copy(store, client)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.open, client)
	r.closedBytes += sent
}

// sentBytes returns the bytes that clients have sent so far, including HTTP headers.
func (r *relay) sentBytes() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	sum := r.closedBytes
	for c := range r.open {
		// io.Copy returns its count only at the end, so ask the kernel. The calls cannot fail, because
		// a connection leaves the map before it is closed.
		raw, _ := c.SyscallConn()
		_ = raw.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				sum += int64(info.Bytes_received)
			}
		})
	}
	return sum
}

// close waits for the end of all connections. Call it after the store has ended.
func (r *relay) close() {
	_ = r.listener.Close()
	r.done.Wait()
}

package peer

import (
	"bytes"
	"net"
	"testing"
	"time"
)

// idlePeer returns a peer whose loops do not run.
func idlePeer(t *testing.T, addr string) *peer {
	t.Helper()
	return newPeer(open(t, 1, func(c *Config) { c.helloTimeout = patience }).Network, 2, addr)
}

func TestLinksStayWhileThePeerAnswers(t *testing.T) {
	p, resets := idlePeer(t, ""), 0
	p.links[linkAppend].cancel, p.links[linkAppend].reached = func() { resets++ }, true
	c := &conn{n: p.n, dialed: true, theirs: hello{node: 2, boot: 7}, out: newOutbox(1<<20, 10)}
	p.failureDetector.connect(7)
	for i, hears := range []bool{true, false} {
		p.beat(c, kindPong, beat{at: uint64(p.n.now()), now: uint64(i), hears: hears})
		if p.tick(); p.up != hears || resets != 0 {
			t.Fatalf("hears is %v: up is %v after %d resets", hears, p.up, resets)
		}
	}
	p.failureDetector.echoed = never
	for range 2 {
		if p.tick(); resets != 1 {
			t.Fatalf("%d resets for a silent peer, want 1", resets)
		}
	}
}

func TestSlowHandshakeGoesOn(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	l, done := idlePeer(t, listener.Addr().String()).links[linkAppend], make(chan error, 1)
	go func() { _, err := l.dial(); done <- err }()
	nc, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	h, err := readHello(nc)
	if err != nil {
		t.Fatal(err)
	}
	l.mu.Lock()
	l.began = time.Now().Add(-2 * attemptStale)
	l.mu.Unlock()
	l.p.seen(7)
	h.node, h.boot, h.want = 2, 7, -1
	if _, err := nc.Write(h.appendTo(nil)); err != nil {
		t.Error(err)
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
	l.reset()
}

func TestLargeEntriesAreNotCopiedForTLS(t *testing.T) {
	large := bytes.Repeat([]byte("x"), 1<<20)
	w := connWriter{buffers: net.Buffers{[]byte("a"), []byte("b"), large, large, []byte("c")}}
	var got bytes.Buffer
	if err := w.joined(&got); err != nil || !bytes.Equal(got.Bytes(), bytes.Join(w.buffers, nil)) {
		t.Errorf("the %d written bytes differ: %v", got.Len(), err)
	}
	if cap(w.scratch) >= len(large) {
		t.Errorf("%d bytes were allocated for copies", cap(w.scratch))
	}
}

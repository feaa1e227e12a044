package peer

import (
	"testing"
	"time"
)

// A peer answers heartbeats, is given up because a connection was refused, and is reached again at
// once. It is told that it was not heard before anything else: it may have been replaced as a
// leader meanwhile. And an answer from a peer that does not hear this broker does not count.
func TestPeerThatWasGivenUpIsToldSo(t *testing.T) {
	cfg := Config{Node: 1, Boot: 5, Log: quiet()}
	if err := cfg.Validate(); err != nil {
		t.Fatal(err)
	}
	n := &Network{cfg: cfg, began: time.Now(), watch: newWatch(), ctx: t.Context(), counts: map[countKey]*flow{}}
	p := newPeer(n, 2, "")
	n.peers.Store(&map[int32]*peer{2: p})
	c := &conn{n: n, dialed: true, theirs: hello{node: 2, boot: 7}, out: newOutbox(1<<20, 10)}
	told := uint64(0)
	pong := func(hears bool) {
		told++
		p.beat(c, kindPong, beat{at: uint64(n.now()), now: told, hears: hears})
	}
	p.failureDetector.connect(7)
	pong(true)
	if !p.hears(7) || !n.Answers(2, time.Minute) || n.Answers(2, 0) {
		t.Error("a peer that answers does not count as such")
	}
	p.unreachable()
	p.failureDetector.connect(7)
	if p.hears(7) {
		t.Error("a peer that was given up is not told")
	}
	pong(false)
	if !p.hears(7) || n.Answers(2, time.Minute) {
		t.Error("the answer of a peer that does not hear this broker counts")
	}
	pong(true)
	if !n.Answers(2, time.Minute) {
		t.Error("a peer that is back does not count")
	}
}

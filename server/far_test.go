package server

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// farAway passes on connections, and each byte arrives later by a fixed time.
type farAway struct {
	listener net.Listener
	target   string
	oneWay   time.Duration
	loops    sync.WaitGroup
	mu       sync.Mutex // guards conns
	conns    []net.Conn // nil after the end
	ended    bool
}

func newFarAway(t *testing.T, addr, target string, oneWay time.Duration) {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	f := &farAway{listener: l, target: target, oneWay: oneWay}
	f.loops.Go(f.accept)
	t.Cleanup(func() {
		_ = l.Close()
		f.mu.Lock()
		f.ended = true
		for _, c := range f.conns {
			_ = c.Close()
		}
		f.mu.Unlock()
		f.loops.Wait()
	})
}

func (f *farAway) accept() {
	for {
		in, err := f.listener.Accept()
		if err != nil {
			return
		}
		out, err := net.Dial("tcp", f.target)
		if err != nil {
			_ = in.Close()
			continue
		}
		f.mu.Lock()
		f.conns = append(f.conns, in, out)
		if f.ended {
			_, _ = in.Close(), out.Close()
		}
		f.mu.Unlock()
		f.loops.Go(func() { f.carry(in, out) })
		f.loops.Go(func() { f.carry(out, in) })
	}
}

// carry writes what it reads, each piece after the same time.
func (f *farAway) carry(from io.ReadCloser, to io.WriteCloser) {
	type piece struct {
		data []byte
		due  time.Time
	}
	onWay := make(chan piece, 1<<16)
	f.loops.Go(func() {
		defer to.Close()
		for p := range onWay {
			time.Sleep(time.Until(p.due))
			if _, err := to.Write(p.data); err != nil {
				_ = from.Close()
			}
		}
	})
	defer close(onWay)
	for {
		b := make([]byte, 32<<10)
		n, err := from.Read(b)
		if err != nil {
			return
		}
		onWay <- piece{b[:n], time.Now().Add(f.oneWay)}
	}
}

// Answers between three brokers take 300 ms. Clients write, and read as a consumer group.
func TestClientsOfAStretchedClusterAreServed(t *testing.T) {
	if testing.Short() {
		t.Skip("the way between the brokers takes its time")
	}
	const trip = 300 * time.Millisecond
	cfgs := threeOf(t, testConfig)
	var seeds []string
	for i := range cfgs {
		cfgs[i].RPCAdvertised = strings.Replace(cfgs[i].RPCAddr, ":9145", ":9146", 1)
		newFarAway(t, cfgs[i].RPCAdvertised, cfgs[i].RPCAddr, trip/2)
		seeds = append(seeds, cfgs[i].RPCAdvertised)
	}
	for i := range cfgs {
		cfgs[i].Seeds = seeds
	}
	ns := openNodes(t, cfgs)
	ns.topic(0, "orders", 3, nil)
	c := ns.client(kgo.ConsumeTopics("orders"), kgo.ConsumerGroup("readers"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	const records = 30
	var written []*kgo.Record
	for i := range records {
		written = append(written, &kgo.Record{Topic: "orders", Value: fmt.Append(nil, i)})
	}
	if err := c.ProduceSync(t.Context(), written...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	for got := 0; got < records; {
		fetches := c.PollFetches(t.Context())
		for _, err := range fetches.Errors() {
			t.Fatal(err)
		}
		got += fetches.NumRecords()
	}
}

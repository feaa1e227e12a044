package main

import (
	"context"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

// secure gives broker i a certificate of the authority in dir, as an operator does it.
func secure(bs *brokers, i int, dir string) {
	bs.t.Helper()
	host, _, err := net.SplitHostPort(bs.rpc(i))
	if err != nil {
		bs.t.Fatal(err)
	}
	must(bs.t, "", "cert", host, "--dir", dir)
	bs.keys[i]["rpc-cert"], bs.keys[i]["rpc-key"], bs.keys[i]["rpc-ca"] = filepath.Join(dir, host+".pem"),
		filepath.Join(dir, host+".key"), filepath.Join(dir, "ca.pem")
	bs.keys[i]["rpc-names"] = []string{bs.host + ".*"} // the fourth is no seed
}

// Shows that brokers whose configuration names certificates work together over
// TLS, and that one is not let in, and says why, whose certificate or trust is
// another authority's, or that has none.
func TestBrokersSpeakTLS(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 4, 3)
	ours, theirs := t.TempDir(), t.TempDir()
	for i := range 3 {
		secure(bs, i, ours)
	}
	bs.start(0, 1, 2)
	must(t, "", "topic", "create", "t", "-r", "3", bs.kafka(0))
	bs.fill("t", 0, 20)
	bs.holds("t", 20)

	// It trusts another authority than the one that signed the others.
	secure(bs, 3, theirs)
	stranger := bs.launch(3)
	stranger.says(t, "Tidewater certificate authority")
	stranger.says(t, filepath.Join(theirs, "ca.pem"))
	stranger.end(9)
	// It trusts ours, but was signed by another.
	bs.keys[3]["rpc-ca"] = filepath.Join(ours, "ca.pem")
	stranger = bs.launch(3)
	stranger.says(t, "rejects this broker's rpc-cert")
	stranger.end(9)
	// It has none.
	for _, key := range []string{"rpc-cert", "rpc-key", "rpc-ca", "rpc-names"} {
		delete(bs.keys[3], key)
	}
	stranger = bs.launch(3)
	stranger.says(t, "accepts only connections with TLS")
	stranger.end(9)
	// A file that is not there is named.
	bs.keys[3]["rpc-cert"], bs.keys[3]["rpc-key"], bs.keys[3]["rpc-ca"] = "/nonexistent.pem", "/nonexistent.key", filepath.Join(ours, "ca.pem")
	bs.launch(3).ends(t, "/nonexistent.pem")

	// It joins although strangers hold more connections than the brokers accept from them, and open new
	// ones at once.
	for i := range 3 {
		crowd(t, bs.rpc(i), 300)
		bs.all[i].says(t, "too many connections to rpc-addr")
	}
	secure(bs, 3, ours)
	bs.start(3)
	bs.whole(0, 4)
}

// crowd holds silent connections to an address, and replaces those that end, until the test is
// over.
func crowd(t *testing.T, addr string, connections int) {
	ctx, stop := context.WithCancel(t.Context())
	var holding sync.WaitGroup
	t.Cleanup(func() { stop(); holding.Wait() })
	for range connections {
		holding.Go(func() {
			for ctx.Err() == nil {
				c, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
				if err != nil {
					continue
				}
				end := context.AfterFunc(ctx, func() { _ = c.Close() })
				_, _ = c.Read(make([]byte, 1))
				end()
				_ = c.Close()
				time.Sleep(50 * time.Millisecond) // brokers and strangers share this machine's processors
			}
		})
	}
}

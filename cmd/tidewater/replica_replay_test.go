package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/recovery/failover/replay"
)

// watchedConn calls beforeProduce before it sends a Produce request, and drops the request if that
// fails.
type watchedConn struct {
	net.Conn
	beforeProduce func() error
}

func (c watchedConn) Write(request []byte) (int, error) {
	if key := binary.BigEndian.Uint16(request[4:]); kmsg.Key(key) == kmsg.Produce {
		if err := c.beforeProduce(); err != nil {
			return 0, err
		}
	}
	return c.Conn.Write(request)
}

// killReplay replays a file of one batch, and leaves its progress as a process does that is killed
// with the batch under way. arrived says whether the cluster gets the batch.
func killReplay(t *testing.T, addr, path string, arrived bool) {
	t.Helper()
	ctx, kill := context.WithCancel(t.Context())
	defer kill()
	var atKill atomic.Value
	beforeProduce := func() error {
		progress, err := os.ReadFile(path + ".replayed")
		if atKill.Store(progress); !arrived {
			kill()
		}
		return errors.Join(err, ctx.Err())
	}
	k, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		return watchedConn{c, beforeProduce}, err
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	r, err := replay.Prepare(ctx, replay.Config{Client: k, Timeout: time.Minute, Followed: func(context.Context, string) bool { return false }}, []string{path})
	if err != nil {
		t.Fatal(err)
	}
	err = r.Run(ctx)
	progress, _ := atKill.Load().([]byte)
	if arrived != (err == nil) || !bytes.Contains(progress, []byte(`"sent"`)) {
		t.Fatalf("arrived is %v, the replay returned %v, and its progress was %s", arrived, err, progress)
	}
	if err := os.WriteFile(path+".replayed", progress, 0o600); err != nil {
		t.Fatal(err)
	}
}

// A replay is killed with a batch under way, before or after the cluster has got it. Shows that the
// next run produces each record once.
func TestKilledReplayDoublesNothing(t *testing.T) {
	t.Parallel()
	a, _ := newSites(t)
	a.run("broker", "is ready")
	for topic, arrived := range map[string]bool{"arrived": true, "unsent": false} {
		must(t, "", "topic", "create", topic, "-p", "1", "-b", a.kafka)
		path := filepath.Join(t.TempDir(), topic)
		var lines bytes.Buffer
		for offset := range 3 {
			if offset == 2 { // the last record is not in the batch under way
				killReplay(t, a.kafka, path, arrived)
			}
			fmt.Fprintf(&lines, `{"topic":%q,"partition":0,"offset":%d,"timestamp_ms":%d,"value":"v%d"}`+"\n", topic, offset, time.Now().UnixMilli(), offset)
			if err := os.WriteFile(path, lines.Bytes(), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		must(t, "", "replica", "replay", "-b", a.kafka, path)
		if got := must(t, "", "consume", topic, "--from", "earliest", "-o", "table", "-b", a.kafka); got != "0:0\tv0\n0:1\tv1\n0:2\tv2\n" {
			t.Errorf("%s has %q", topic, got)
		}
	}
}

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/recovery/offline"
)

// A replay is killed with a batch under way, before or after the cluster has got it. Shows that the
// next run produces each record once.
func TestKilledReplayDoublesNothing(t *testing.T) {
	t.Parallel()
	a, _ := newSites(t)
	a.run("broker", "is ready")
	k, err := kgo.NewClient(kgo.SeedBrokers(a.kafka))
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	for topic, arrived := range map[string]bool{"arrived": true, "unsent": false} {
		must(t, "", "topic", "create", topic, "-p", "1", "-b", a.kafka)
		var lines strings.Builder
		for offset := range 3 {
			fmt.Fprintf(&lines, `{"topic":%q,"partition":0,"offset":%d,"timestamp_ms":%d,"value":"v%d"}`+"\n", topic, offset, time.Now().UnixMilli(), offset)
		}
		f := &savedFile{path: filepath.Join(t.TempDir(), topic)}
		r := &replayer{client: k, timeout: time.Minute, sequences: map[replayedPartition]int32{}}
		var pending []pendingRecord
		cluster := ""
		for _, step := range []func() error{
			func() error { return os.WriteFile(f.path, []byte(lines.String()), 0o600) },
			func() (err error) {
				cluster, err = checkReplayTarget(t.Context(), kadm.NewClient(k), map[string]int{topic: 1})
				return err
			},
			func() error { return beginReplay([]*savedFile{f}, cluster) },
			func() error {
				return f.each(func(s *offline.SavedRecord, at savedPosition) error {
					pending = append(pending, pendingRecord{s, at})
					return nil
				})
			},
			func() error { return r.stage(t.Context(), f, pending[:2]) },
		} {
			if err := step(); err != nil {
				t.Fatal(err)
			}
		}
		if arrived {
			if err := r.deliver(t.Context(), f.progress.Sent); err != nil {
				t.Fatal(err)
			}
		}
		must(t, "", "replica", "replay", "-b", a.kafka, f.path)
		if got := must(t, "", "consume", topic, "--from", "earliest", "-b", a.kafka); got != "0:0\tv0\n0:1\tv1\n0:2\tv2\n" {
			t.Errorf("%s has %q", topic, got)
		}
	}
}

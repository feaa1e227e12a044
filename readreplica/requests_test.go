package readreplica_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

// counted counts the GETs of what has a word in its key.
func counted(store objstore.Store, word string, n *int) *objstore.Fault {
	return &objstore.Fault{Store: store, Rule: func(c objstore.Call) objstore.Effect {
		if c.Op == objstore.OpGet && strings.Contains(c.Key, word) {
			*n++
		}
		return objstore.Effect{}
	}}
}

// The source makes a topic. The replica reads the tail objects that had something of it
// and were passed over, not the hundreds that it has read before: all others would wait.
func TestNewTopicCostsFewRequests(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	gets := 0
	other := record.PartitionID{Topic: record.TopicID{8, 8}}
	cfg := following(t, c, counted(c.Mem, "/tail", &gets))
	cfg.Topics = func(blob []byte) ([]readreplica.Topic, error) {
		all := []readreplica.Topic{{Name: "flights", ID: c.ID, Partitions: 1}, {Name: "new", ID: other.Topic, Partitions: 1}}
		return all[:1+strings.Count(string(blob), "new")], nil
	}
	r := readreplica.Open(cfg)
	second := func() {
		c.Fill(0, 1)
		c.Step()
		must(t, r.RunOnce(t.Context()))
	}
	for range 300 {
		second()
	}
	log := archivetest.New(5)
	c.Set.Add(archive.HostedPartition{Source: log, Archive: archive.NewPartition(archive.Config{
		Store: c.Mem, Dir: manifest.Dir{Layout: c.Layout, Topic: "new", ID: other}, Source: log, Name: "1-1", Grace: time.Minute, Now: c.Now,
	})})
	for range 3 { // before the metadata has it
		log.Append(3, c.Clock.UnixMilli())
		second()
	}
	c.Topic = "flights, new"
	gets = 0
	for range 10 {
		second()
	}
	if o, err := r.Partition(other).Offsets(); err != nil || o.HighWatermark != 9 {
		t.Errorf("the new topic shows %+v, %v", o, err)
	}
	if o, err := r.Partition(c.Dir(0).ID).Offsets(); err != nil || o.HighWatermark != c.Logs[0].Marks().HighWatermark {
		t.Errorf("the old topic shows %+v, %v", o, err)
	}
	if gets > 40 { // ten new objects, at most eight again, and a look behind each
		t.Errorf("%d requests for tail objects", gets)
	}
}

// A user switches the tiering of a topic off, and on again at once or much later. All partitions
// would wait while the replica read hundreds of tail objects again.
func TestReturningTopicCostsFewRequests(t *testing.T) {
	for _, away := range []struct{ changes, seconds int }{{1, 10}, {20, 10}, {1, 200}} {
		c, gets := archivetest.NewCluster(t, 1), 0
		cfg := following(t, c, counted(c.Mem, "/tail", &gets))
		cfg.Topics = func(blob []byte) ([]readreplica.Topic, error) {
			all := []readreplica.Topic{{Name: "flights", ID: c.ID, Partitions: 1}, {Name: "other", ID: record.TopicID{8, 8}, Partitions: 1}}
			return all[:1+strings.Count(string(blob), "other")], nil
		}
		r := readreplica.Open(cfg)
		run := func(metadata string, seconds int) {
			c.Topic = metadata
			for range seconds {
				c.Fill(0, 1)
				c.Step()
				must(t, r.RunOnce(t.Context()))
			}
		}
		run("flights, other", 200)
		for n := range away.changes {
			run(fmt.Sprint("flights ", n), away.seconds)
		}
		gets = 0
		if run("flights, other", 10); gets > 60 || len(r.Topics()) != 2 {
			t.Errorf("%+v: %d requests for tail objects, and the topics %v", away, gets, r.Topics())
		}
	}
}

// A source has nothing to say but that it lives, and once had another life. A replica looks
// about once a second, and as often as before once there is news.
func TestIdleSourceCostsFewRequests(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Fill(0, 1)
	c.Step()
	c.Boot(c.Mem)
	c.Step()
	gets := 0
	r := readreplica.Open(following(t, c, counted(c.Mem, "/tail", &gets)))
	look := func() {
		c.Clock = c.Clock.Add(250 * time.Millisecond)
		must(t, r.RunOnce(t.Context()))
	}
	seconds := func(n int) {
		gets = 0
		for range n {
			must(t, c.Tails.RunOnce(t.Context()))
			for range 4 {
				look()
			}
		}
	}
	seconds(100)
	seconds(100)
	if gets > 150 { // one a second, one more for each sign of life, one in five seconds for the old series
		t.Errorf("%d requests for tail objects in 100 s", gets)
	}
	c.Fill(0, 1)
	must(t, c.Tails.RunOnce(t.Context()))
	for range 4 {
		look()
	}
	shows := func(want record.Offset) {
		t.Helper()
		if o, err := r.Partition(c.Dir(0).ID).Offsets(); err != nil || o.HighWatermark != want {
			t.Errorf("%+v, %v, want up to %d", o, err, want)
		}
	}
	shows(6)
	for n := range record.Offset(5) {
		c.Clock = c.Clock.Add(750 * time.Millisecond)
		c.Fill(0, 1)
		must(t, c.Tails.RunOnce(t.Context()))
		look()
		shows(9 + 3*n)
	}
}

// A source has many partitions. Their manifests are looked for side by side, and one that the
// bucket does not give keeps no other waiting.
func TestManifestsAreReadSideBySide(t *testing.T) {
	c := archivetest.NewCluster(t, 20)
	for n := range c.Logs {
		c.Fill(n, 1)
		c.Logs[n].Roll()
	}
	c.Step()
	var eight sync.WaitGroup // each request waits for seven others
	eight.Add(8)
	var asked atomic.Int64
	cfg := following(t, c, &objstore.Fault{Store: c.Mem, Rule: func(call objstore.Call) objstore.Effect {
		if call.Op != objstore.OpList || !strings.Contains(call.Key, "/manifest") || strings.HasPrefix(call.Key, c.Layout.TailsPrefix()) {
			return objstore.Effect{}
		}
		if asked.Add(1) <= 8 {
			eight.Done()
			eight.Wait()
		}
		if call.Key == c.Dir(3).ManifestPrefix() {
			return objstore.Effect{Err: objstore.ErrUnavailable}
		}
		return objstore.Effect{}
	}})
	cfg.Requests = 8
	r := readreplica.Open(cfg)
	if r.RunOnce(t.Context()) == nil {
		t.Error("nobody is told")
	}
	for n := range c.Logs {
		if o, err := r.Partition(c.Dir(n).ID).Offsets(); err != nil || n != 3 && o.Archived != 3 {
			t.Errorf("partition %d: %+v, %v", n, o, err)
		}
	}
}

// A source with many quiet partitions keeps thousands of tail objects. A new replica reads them
// several at a time, and each of them once.
func TestBacklogOfTailObjectsIsReadInOneRun(t *testing.T) {
	const objects = 500
	c := archivetest.NewCluster(t, 1)
	for range objects {
		c.Fill(0, 1)
		c.Step()
	}
	var gets, lists atomic.Int64
	cfg := following(t, c, &objstore.Fault{Store: c.Mem, Before: func(call objstore.Call) {
		switch {
		case !strings.HasPrefix(call.Key, c.Layout.TailsPrefix()):
		case call.Op == objstore.OpGet:
			gets.Add(1)
		case call.Op == objstore.OpList:
			lists.Add(1)
		}
	}})
	cfg.Requests = 8
	r := readreplica.Open(cfg)
	must(t, r.RunOnce(t.Context()))
	if o, err := r.Partition(c.Dir(0).ID).Offsets(); err != nil || o.HighWatermark != c.Logs[0].Marks().HighWatermark {
		t.Errorf("after one run the partition shows %+v, %v", o, err)
	}
	if gets.Load() > objects+10 {
		t.Errorf("%d requests for %d tail objects", gets.Load(), objects)
	}

	// Following the live series needs no list.
	lists.Store(0)
	for range 3 {
		c.Fill(0, 1)
		c.Step()
		must(t, r.RunOnce(t.Context()))
	}
	if lists.Load() > 1 { // a sweep lists the series
		t.Errorf("%d lists for three new objects", lists.Load())
	}
}

// A user switches the tiering of many partitions off, and brings them back one by one. Only those
// that return soon make the replica read its tails again.
func TestReturningPartitionsDoNotStopTheTails(t *testing.T) {
	const partitions = 100
	c, gets := archivetest.NewCluster(t, partitions), 0
	cfg := following(t, c, counted(c.Mem, "/tail", &gets))
	cfg.Topics = func(blob []byte) ([]readreplica.Topic, error) {
		return []readreplica.Topic{{Name: "flights", ID: c.ID, Partitions: partitions - int32(strings.Count(string(blob), "-"))}}, nil
	}
	r := readreplica.Open(cfg)
	for second := range partitions {
		if second == 0 {
			for n := range partitions {
				c.Fill(n, 1)
			}
		} else if second >= 5 {
			c.Topic = "flights" + strings.Repeat("-", partitions+4-second)
		}
		c.Fill(0, 1)
		c.Step()
		before := gets
		must(t, r.RunOnce(t.Context()))
		o, err := r.Partition(c.Dir(0).ID).Offsets()
		must(t, err)
		if behind := second + 2 - int(o.HighWatermark)/3; behind > 3 || second > 60 && gets-before > 5 {
			t.Fatalf("second %d: the replica is %d s behind, after %d requests for tail objects", second, behind, gets-before)
		}
	}
}

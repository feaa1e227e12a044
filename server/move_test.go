package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
)

// moveReplicas asks a broker to move its replicas of a topic's partitions, and
// returns the first code that is not 0.
func (n *node) moveReplicas(topic, dir string, partitions ...int32) error {
	req := kmsg.NewPtrAlterReplicaLogDirsRequest()
	req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{Dir: dir, Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: topic, Partitions: partitions}}}}
	resp, err := req.RequestWith(context.Background(), n.client.Broker(int(n.cfg.NodeID)))
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return err
			}
		}
	}
	return nil
}

// liesIn waits until the replicas of a topic are all in one directory, and no
// trace of them is in the other, nor of the move.
func (n *node) liesIn(topic string, at, partitions int) {
	n.t.Helper()
	until(n.t, "all replicas have moved", func() error {
		if where := n.lie(topic); where[at] != partitions {
			return fmt.Errorf("they lie %v", where)
		}
		if left := n.partitions.Moves.Unfinished(); left > 0 {
			return fmt.Errorf("%d moves are under way", left)
		}
		return nil
	})
	for i, d := range n.dirs {
		for _, pattern := range []string{datadir.ArrivalsDir + "/*", datadir.PartitionsDir + "/" + topic + "-*"} {
			if left, _ := filepath.Glob(filepath.Join(d.Path, pattern)); len(left) > 0 && (i != at || strings.HasPrefix(pattern, datadir.ArrivalsDir)) {
				n.t.Errorf("left behind: %v", left)
			}
		}
	}
}

// Shows that the replicas of a cluster of one move to another directory and back
// under load: producers and a consumer see no error, every acked record is there
// once, and a start finds the replicas where they went.
func TestReplicasMoveUnderLoad(t *testing.T) {
	t.Parallel()
	const partitions = 3
	cfg := twoDirs(t)
	n := openNode(t, cfg)
	n.topic("t", partitions, map[string]string{"segment.bytes": fmt.Sprint(1 << 20)})
	client := patientClient(t, "producer", []string{n.KafkaAddr()}, kgo.DefaultProduceTopic("t"), kgo.ProducerLinger(0))
	l := startLoad(t, client)
	consumer := patientClient(t, "consumer", []string{n.KafkaAddr()}, kgo.ConsumeTopics("t"),
		kgo.ConsumerGroup("g"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	seen := make(chan int, 1)
	stop := make(chan struct{})
	go func() {
		count := 0
		for {
			wait, enough := context.WithTimeout(t.Context(), 200*time.Millisecond)
			fetches := consumer.PollFetches(wait)
			fetches.EachError(func(_ string, _ int32, err error) {
				if wait.Err() == nil {
					t.Errorf("the consumer sees %v", err)
				}
			})
			enough()
			count += fetches.NumRecords()
			select {
			case <-stop:
				if count >= l.count() || t.Context().Err() != nil {
					seen <- count
					return
				}
			default:
			}
		}
	}()
	l.more(t, 50)
	all := []int32{0, 1, 2}
	for _, to := range []int{1, 0, 1} {
		if err := n.moveReplicas("t", n.dirs[to].Path, all...); err != nil {
			t.Fatal(err)
		}
		l.more(t, 100)
		n.liesIn("t", to, partitions)
	}
	offsets := int32(len(n.controller.View().TopicByName("__consumer_offsets").Partitions))
	for _, h := range n.partitions.All() {
		if h.Topic != "__consumer_offsets" || h.ID().Partition != 'g'%offsets { // the group's own
			continue
		}
		to := n.dirs[0]
		if h.Dir() == to {
			to = n.dirs[1]
		}
		if err := n.moveReplicas(h.Topic, to.Path, h.ID().Partition); err != nil {
			t.Fatal(err)
		}
	}
	l.more(t, 100)
	l.end(t)
	close(stop)
	select {
	case count := <-seen:
		if count != l.count() {
			t.Errorf("the consumer has seen %d records, %d were acked", count, l.count())
		}
	case <-time.After(patience):
		t.Error("the consumer does not go on")
	}
	sameLog(t, client, "t", partitions, l)
	n.close()
	n = openNode(t, cfg)
	n.liesIn("t", 1, partitions)
	sameLog(t, patientClient(t, "reader", []string{n.KafkaAddr()}), "t", partitions, l)
}

// Shows what is answered for a directory that is not the broker's, a topic that is
// not there, and a replica that is; that a move is told of while it is made, called
// off by a newer wish, goes on after a restart, and ends with its topic.
func TestMovesAreAskedForAndCalledOff(t *testing.T) {
	t.Parallel()
	cfg := twoDirs(t)
	var gate sync.Mutex // held: nothing is copied
	cfg.disk = func(below disk.FS) disk.FS {
		slow := disk.NewFault(below)
		slow.Before(func(c disk.Call) {
			if c.Changes() && strings.Contains(c.Name, "/t-0") && strings.HasSuffix(c.Name, ".segment") && c.Op != disk.OpRemove &&
				strings.HasPrefix(below.(*disk.OS).Root(), cfg.MoreDataDirs[0]) {
				gate.Lock()
				defer gate.Unlock()
			}
		})
		return slow
	}
	n := openNode(t, cfg)
	first, second := n.dirs[0].Path, n.dirs[1].Path
	n.topic("t", 1, nil)
	n.fill("t", 0, 0, 3)
	if err := n.moveReplicas("t", first, 0); err != nil {
		t.Fatal(err)
	}
	n.liesIn("t", 0, 1)
	for _, c := range []struct {
		topic, dir string
		want       error
	}{{"t", "/nowhere", kerr.LogDirNotFound}, {"t", "any", kerr.LogDirNotFound}, {"none", second, kerr.UnknownTopicOrPartition}, {"t", first, nil}} {
		if err := n.moveReplicas(c.topic, c.dir, 0); !errors.Is(err, c.want) {
			t.Errorf("%s to %s: %v, want %v", c.topic, c.dir, err, c.want)
		}
	}
	future := func() error {
		for _, d := range n.partitions.Moves.Describe() {
			if len(d.Future) > 0 && d.Path == second {
				return nil
			}
		}
		return errors.New("no replica is on its way")
	}
	gate.Lock()
	if err := n.moveReplicas("t", second, 0); err != nil {
		t.Fatal(err)
	}
	until(t, "the move is told of", future)
	if err := n.moveReplicas("t", first, 0); err != nil {
		t.Fatal(err)
	}
	gate.Unlock()
	n.liesIn("t", 0, 1)
	n.mustHold("t", 0, 3)

	gate.Lock()
	if err := n.moveReplicas("t", second, 0); err != nil {
		t.Fatal(err)
	}
	until(t, "the move outlives the process", func() error {
		_, err := os.Stat(filepath.Join(second, datadir.ArrivalsDir))
		return errors.Join(err, future())
	})
	time.AfterFunc(300*time.Millisecond, gate.Unlock)
	n.close()
	n = openNode(t, cfg)
	n.liesIn("t", 1, 1)
	n.mustHold("t", 0, 3)
	if err := n.moveReplicas("t", first, 0); err != nil {
		t.Fatal(err)
	}
	n.delete("t")
	until(t, "nothing is left of the topic", func() error {
		for _, d := range n.dirs {
			if left, _ := filepath.Glob(filepath.Join(d.Path, datadir.PartitionsDir, "t-*")); len(left) > 0 {
				return fmt.Errorf("%v", left)
			}
		}
		return nil
	})
}

// Shows that in a cluster replicas move while others lead what they led, and that
// all replicas agree at the end.
func TestReplicasMoveInACluster(t *testing.T) {
	t.Parallel()
	ns := openNodes(t, threeOf(t, func(dir string) Config {
		cfg := testConfig(dir)
		cfg.MoreDataDirs = []string{t.TempDir()}
		return cfg
	}))
	const partitions = 3
	ns.topic(0, "t", partitions, nil)
	l := ns.load("t")
	l.more(t, 50)
	for to := range 2 {
		for _, n := range ns.all {
			if err := n.moveReplicas("t", n.dirs[to].Path, 0, 1, 2); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range ns.all {
			n.liesIn("t", to, partitions)
		}
		l.more(t, 50)
	}
	l.end(t)
	ns.whole()
	ns.sameLog("t", partitions, l)
}

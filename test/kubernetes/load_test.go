//go:build kubernetes

package kubernetes

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// client returns a Kafka client with TLS and a login, which the caller closes.
func (c cluster) client(user, password string, more ...kgo.Opt) *kgo.Client {
	k, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(c.service() + ":9092"), kgo.DialTLSConfig(c.tls), kgo.MetadataMinAge(500 * time.Millisecond),
		kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()), kgo.RequiredAcks(kgo.AllISRAcks())}, more...)...)
	c.check(err)
	return k
}

const (
	// clientTimeout replaces the client's defaults of 10 s. With those, it waits 20 to 30 s for a
	// broker that is cut off, although the partition has a new leader after a second.
	clientTimeout = 2 * time.Second
	// ackWaitMax leaves room for a few such timeouts, on a busy machine.
	ackWaitMax = 15 * time.Second
)

// load produces 50 numbered records a second, with acks=all.
type load struct {
	cluster
	topic string
	stop  func()

	mu     sync.Mutex
	sent   int
	acked  map[int]time.Time
	failed error
	// slowest is the longest wait for an ack, of the records that were sent after since.
	slowest time.Duration
	since   time.Time
}

func (c cluster) startLoad(topic, user, password string) *load {
	l := &load{cluster: c, topic: topic, acked: map[int]time.Time{}}
	k := c.client(user, password, kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(250*time.Millisecond), kgo.MaxBufferedRecords(1<<20),
		kgo.ProduceRequestTimeout(clientTimeout), kgo.RequestTimeoutOverhead(clientTimeout), kgo.DialTimeout(clientTimeout))
	ctx, cancel := context.WithCancel(c.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for n := 0; ctx.Err() == nil; n++ {
			begin := time.Now()
			k.Produce(context.Background(), &kgo.Record{Key: []byte(strconv.Itoa(n)), Value: fmt.Appendf(nil, `{"n": %d}`, n)}, func(_ *kgo.Record, err error) {
				l.mu.Lock()
				defer l.mu.Unlock()
				if l.sent++; err == nil {
					if l.acked[n] = time.Now(); begin.After(l.since) {
						l.slowest = max(l.slowest, time.Since(begin))
					}
				} else if l.failed == nil {
					l.failed = err
				}
			})
			time.Sleep(20 * time.Millisecond)
		}
	})
	l.stop = sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		wait, stop := context.WithTimeout(context.Background(), 5*time.Second)
		defer stop()
		_ = k.Flush(wait) // a record without an ack is counted
		k.Close()
	})
	c.Cleanup(l.stop)
	return l
}

// count returns the number of acked records. It fails the test if the client has seen an error.
func (l *load) count() int {
	l.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.check(l.failed)
	return len(l.acked)
}

// checkWaits fails the test, but lets it go on, if an ack has taken too long.
func (l *load) checkWaits() {
	l.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.Logf("the slowest ack took %s", l.slowest.Round(time.Millisecond)); l.slowest > ackWaitMax {
		l.Errorf("an ack may take at most %s", ackWaitMax)
	}
}

// outage runs a step in which the test itself takes a majority away. Its acks may take any time.
func (l *load) outage(step func()) {
	l.Helper()
	l.checkWaits()
	step()
	l.flows()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slowest, l.since = 0, time.Now()
}

// flows waits for further acks.
func (l *load) flows() {
	l.Helper()
	before := l.count()
	l.until("records are acked", func() error { return unless(l.count() > before+100, "%d acks", l.count()) })
}

// read returns the numbers in a topic up to its end. A number that is there twice fails the test.
func (c cluster) read(topic, user, password string, more ...kgo.Opt) map[int]bool {
	c.Helper()
	k := c.client(user, password, append(more, kgo.ConsumeTopics(topic))...)
	defer k.Close()
	ctx, stop := context.WithTimeout(c.Context(), patience)
	defer stop()
	left := map[int32]int64{}
	c.until("the topic has its ends", func() error {
		ends, err := kadm.NewClient(k).ListEndOffsets(ctx, topic)
		if err != nil {
			return err
		}
		for p, end := range ends[topic] {
			if end.Offset > 0 {
				left[p] = end.Offset
			}
		}
		return ends.Error()
	})
	found := map[int]bool{}
	for len(left) > 0 {
		k.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if n, err := strconv.Atoi(string(r.Key)); err == nil {
				c.check(unless(!found[n], "record %d is there twice", n))
				found[n] = true
			}
			if r.Offset+1 >= left[r.Partition] {
				delete(left, r.Partition)
			}
		})
		c.check(ctx.Err())
	}
	return found
}

// verify fails unless found has all records that were acked before a time. The load has stopped.
func (l *load) verify(found map[int]bool, before time.Time) {
	l.Helper()
	l.checkWaits()
	l.mu.Lock()
	defer l.mu.Unlock()
	missing := 0
	for n, at := range l.acked {
		if !found[n] {
			missing++
			l.check(unless(!at.Before(before), "record %d is lost, and was acked %s too early for that", n, before.Sub(at)))
		}
	}
	l.Logf("%d of %d records were acked; %d of them are missing", len(l.acked), l.sent, missing)
}

// watch counts how often a partition of three or more replicas lacks a majority. It does not rely
// on what the brokers think of each other: it connects to each of them, four times a second.
type watch struct {
	cluster
	stop func()

	mu    sync.Mutex
	looks int
	lost  []string
}

type partition struct {
	Topic            string
	Partition        int
	Replicas, Adding []int
}

func (c cluster) startWatch() *watch {
	w, token := &watch{cluster: c}, "Bearer "+c.secret(c.name+"-admin", "admin-token")
	ctx, cancel := context.WithCancel(c.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		var pods map[int]object
		for listed := (time.Time{}); ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
			if time.Since(listed) > 2*time.Second {
				pods, listed = c.pods(), time.Now()
			}
			up := reachable(pods)
			for _, id := range up {
				var all []partition
				if call(c.http, "GET", "https://"+c.host(id)+":9644/v1/partitions", token, "", &all) == nil {
					w.look(all, up)
					break
				}
			}
			if len(up) == 0 {
				w.look([]partition{{Topic: "any", Replicas: []int{0, 1, 2}}}, up)
			}
		}
	})
	w.stop = sync.OnceFunc(func() { cancel(); wg.Wait() })
	c.Cleanup(w.stop)
	return w
}

// reachable returns the brokers that accept connections of Kafka clients.
func reachable(pods map[int]object) (ids []int) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for id, pod := range pods {
		wg.Go(func() {
			if conn, err := net.DialTimeout("tcp", pod.Status.PodIP+":9092", 2*time.Second); err == nil {
				conn.Close()
				mu.Lock()
				defer mu.Unlock()
				ids = append(ids, id)
			}
		})
	}
	wg.Wait()
	return ids
}

func (w *watch) look(all []partition, up []int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.looks++
	for _, p := range all {
		voters := slices.DeleteFunc(p.Replicas, func(id int) bool { return slices.Contains(p.Adding, id) })
		there := slices.DeleteFunc(slices.Clone(voters), func(id int) bool { return !slices.Contains(up, id) })
		if len(voters) >= 3 && len(there) <= len(voters)/2 {
			w.lost = append(w.lost, fmt.Sprintf("%s: %s-%d is on %v, and %v answer", time.Now().Format(time.TimeOnly), p.Topic, p.Partition, voters, up))
		}
	}
}

// result returns an error if a majority was lost, or if the watch has seen nothing.
func (w *watch) result() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.lost) > 0 {
		return fmt.Errorf("a majority was lost %d times, first at %s", len(w.lost), w.lost[0])
	}
	return unless(w.looks > 0, "no broker has listed its partitions")
}

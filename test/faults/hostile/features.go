package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/loop"
	"tidewater/transform/api"
)

const (
	// featurePrefix begins the topics, groups and transactional ids of the user developer.
	featurePrefix = "f_"
	// featureStallMax is how long a feature may make no progress.
	featureStallMax = 2 * time.Minute
)

// featureTopic is a topic that uses one feature. A producer sends it perSecond records of 1 kB.
type featureTopic struct {
	name       string
	partitions int32
	perSecond  int
	properties map[string]string
}

const tiered, tableMode = "remote.storage.enable", "tidewater.iceberg.mode"

var featureTopics = []featureTopic{
	{"history", 100, 2000, map[string]string{tiered: "true", "segment.bytes": "1048576", "local.retention.ms": "10000", "retention.ms": "600000"}},
	{"table", 8, 1000, map[string]string{tiered: "true", tableMode: "auto"}},
	{"upserts", 4, 300, map[string]string{tiered: "true", tableMode: "auto", "tidewater.iceberg.upsert": "key"}},
	{"compacted", 4, 300, map[string]string{"cleanup.policy": "compact", "segment.bytes": "1048576"}},
	{"policy", 4, 300, map[string]string{"tidewater.policy.masks": "card: remove", "tidewater.policy.rules": "positive: value.amount > 0"}},
	{"transactions", 4, 100, nil},
	{"input", 2, 100, map[string]string{tiered: "true"}},
}

// featureLoad is an ordinary user who uses the broker's features during the attack.
type featureLoad struct {
	target  *target
	clients []*kgo.Client
	// steps has one round of each activity, by its name. A round returns nil if it has made progress.
	steps map[string]func(context.Context) error
}

// prepare creates the topics, the transform and the clients. The caller calls close in any case.
func (l *featureLoad) prepare(ctx context.Context) error {
	l.steps = map[string]func(context.Context) error{}
	root, err := l.client(admin)
	if err != nil {
		return err
	}
	for _, topic := range featureTopics {
		properties := map[string]*string{tiered: new("false")}
		for name, value := range topic.properties {
			properties[name] = &value
		}
		name := featurePrefix + topic.name
		if answer, err := kadm.NewClient(root).CreateTopic(ctx, topic.partitions, 1, properties, name); err != nil {
			return fmt.Errorf("create topic %s: %w: %s", name, err, answer.ErrMessage)
		}
		if err := errors.Join(l.addProducer(topic), l.addConsumer("group", name, kgo.ConsumerGroup(name))); err != nil {
			return err
		}
		if topic.properties[tableMode] != "" {
			l.addTableReader(name)
		}
	}
	d := &api.Deployment{Input: featurePrefix + "input", Outputs: []string{featurePrefix + "output"}}
	if d.Code, err = api.Pack([]byte(`function transform(r) { return {key: r.key, value: JSON.stringify(r.value).toUpperCase()} }`)); err != nil {
		return err
	}
	if _, err := api.Call(ctx, root, api.Request{Verb: api.Deploy, Name: "upper", Deployment: d}); err != nil {
		return fmt.Errorf("deploy a transform: %w", err)
	}
	l.steps["read history again"] = l.readHistory
	l.steps["browse the console"] = l.browse
	return errors.Join(l.addConsumer("transform", d.Outputs[0]), l.addConsumer("share group", d.Input, kgo.ShareGroup(featurePrefix+"workers")))
}

func (l *featureLoad) client(user string, opts ...kgo.Opt) (*kgo.Client, error) {
	client, err := l.target.client(user, opts...)
	if err == nil {
		l.clients = append(l.clients, client)
	}
	return client, err
}

func (l *featureLoad) close() {
	for _, client := range l.clients {
		client.Close()
	}
}

func (l *featureLoad) addProducer(topic featureTopic) error {
	name, transactional := featurePrefix+topic.name, topic.name == "transactions"
	opts := []kgo.Opt{kgo.DefaultProduceTopic(name), kgo.ProducerBatchCompression(kgo.NoCompression())}
	if transactional {
		opts = append(opts, kgo.TransactionalID(name))
	}
	client, err := l.client(developer, opts...)
	l.steps["produce to "+name] = func(ctx context.Context) error {
		records := make([]*kgo.Record, topic.perSecond)
		for i := range records {
			records[i] = kgo.KeyStringRecord(fmt.Sprint(rand.IntN(200_000)), fmt.Sprintf(`{"amount":%d,"card":"4111","note":"n%0960x"}`, i+1, rand.Uint64()))
		}
		if !transactional {
			return client.ProduceSync(ctx, records...).FirstErr()
		}
		err := errors.Join(client.BeginTransaction(), client.ProduceSync(ctx, records...).FirstErr(), client.EndTransaction(ctx, kgo.TryCommit))
		if err != nil {
			// After a failed commit, the client begins no transaction until it has aborted this one.
			return errors.Join(err, client.EndTransaction(ctx, kgo.TryAbort))
		}
		return nil
	}
	return err
}

func (l *featureLoad) addConsumer(kind, topic string, opts ...kgo.Opt) error {
	client, err := l.client(developer, append(opts, kgo.ConsumeTopics(topic))...)
	l.steps[kind+" on "+topic] = func(ctx context.Context) error { return client.PollFetches(ctx).Err() }
	return err
}

func (l *featureLoad) addTableReader(topic string) {
	var last int64
	l.steps["load the table of "+topic] = func(ctx context.Context) error {
		_ = loop.Sleep(ctx, 5*time.Second)
		m, err := l.target.load(ctx, developer, tablePath("topics", topic))
		if err != nil || m.Current == last {
			return errors.Join(err, errors.New("the table has no new snapshot"))
		}
		last = m.Current
		return nil
	}
}

// readHistory reads the oldest records with a new consumer. Soon only the bucket has them.
func (l *featureLoad) readHistory(ctx context.Context) error {
	client, err := l.target.client(developer, kgo.ConsumeTopics(featurePrefix+"history"))
	if err != nil {
		return err
	}
	defer client.Close()
	return errors.Join(client.PollFetches(ctx).Err(), client.PollFetches(ctx).Err(), loop.Sleep(ctx, 10*time.Second))
}

// browse logs in to the console, and loads pages that read records and tables. The filter runs in a
// child process.
func (l *featureLoad) browse(ctx context.Context) error {
	browser := &http.Client{Timeout: featureStallMax}
	for i, page := range []string{"/topics", "/groups", "/topics/f_table/table", "/topics/f_history/messages?from=oldest",
		"/topics/f_table/messages?filter=value.amount%3E900"} {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+l.target.Admin+page, nil)
		if err == nil && i == 0 {
			err = logInToConsole(browser, req, developer)
		}
		if err != nil {
			return err
		}
		resp, err := browser.Do(req)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, resp.Body)
		if resp.Body.Close(); err != nil || resp.StatusCode != http.StatusOK || resp.Request.URL.Path != req.URL.Path {
			return errors.Join(fmt.Errorf("%s ends at %s with %s", page, resp.Request.URL.Path, resp.Status), err)
		}
	}
	return loop.Sleep(ctx, 10*time.Second)
}

// run repeats each step once a second until ctx ends. It returns the steps that have stalled.
func (l *featureLoad) run(ctx context.Context) (faults error) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for name, step := range l.steps {
		all.Go(func() {
			var failure error
			rounds, progress, longest := 0, time.Now(), time.Duration(0)
			for begin := progress; ctx.Err() == nil; begin = time.Now() {
				err := step(ctx)
				if longest = max(longest, time.Since(progress)); err == nil {
					rounds, progress = rounds+1, time.Now()
				} else if ctx.Err() == nil {
					failure = err
				}
				_ = loop.Sleep(ctx, time.Second-time.Since(begin))
			}
			mu.Lock()
			defer mu.Unlock()
			fmt.Printf("%s: %d rounds, at most %s apart\n", name, rounds, longest.Round(100*time.Millisecond))
			if rounds == 0 || longest > featureStallMax {
				faults = errors.Join(faults, fmt.Errorf("%s has stalled; its last error is %v", name, failure))
			}
		})
	}
	all.Wait()
	return faults
}

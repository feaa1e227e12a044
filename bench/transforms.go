package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
	"tidewater/transform/api"
	"tidewater/transform/project"
)

const (
	transformValueBytes, transformPartitions = 300, 4
	// The inputs have this many records: fast code needs more of them for an exact figure.
	manyRecords, fewRecords = 2_000_000, 100_000
	// rustCopy is built with Redpanda's SDK; its directory says how.
	rustCopy      = "transform/guest/testdata/rust-copy/copy.wasm"
	transformWait = 5 * time.Minute
	// copyRateAim is in records per CPU-second.
	copyRateAim = 300_000
)

// transformTestbed is a broker without a bucket, and a client of it.
type transformTestbed struct {
	*testbed
	broker *run.Process
	k      *kgo.Client
}

// transforms runs the figure transforms.
func transforms(ctx context.Context, b *bench) (err error) {
	w := &transformTestbed{}
	if w.testbed, err = b.newWorld(); err != nil {
		return err
	}
	defer w.close(&err)
	if w.broker, err = w.processes.StartBroker(ctx, "broker", w.withoutBucket("node")); err != nil {
		return err
	}
	if w.k, err = w.client(kgo.RequestTimeoutOverhead(time.Minute), kgo.ProducerBatchCompression(kgo.NoCompression())); err != nil {
		return err
	}
	defer w.k.Close()
	if err := w.fill(ctx, "few", fewRecords); err != nil {
		return err
	}
	if b.wants("transforms") {
		err = w.speeds(ctx)
	}
	return errors.Join(err, w.nextToRunaways(ctx))
}

// speeds measures what working code costs, and how soon its output is there.
func (w *transformTestbed) speeds(ctx context.Context) (err error) {
	code := map[string][]byte{}
	if code["rust"], err = os.ReadFile(rustCopy); err != nil {
		return fmt.Errorf("%w: run bench in the root of the repository", err)
	}
	for _, language := range []string{"go", "javascript"} {
		if code[language], err = w.buildTemplate(ctx, language); err != nil {
			return err
		}
	}
	if err := w.fill(ctx, "many", manyRecords); err != nil {
		return err
	}
	return errors.Join(w.costs(ctx, code), w.outputLatency(ctx, code["rust"]))
}

// buildTemplate returns the code of `tidewater transform init`, which drops the field password.
func (w *transformTestbed) buildTemplate(ctx context.Context, language string) ([]byte, error) {
	dir := filepath.Join(w.dir, language)
	if _, err := project.Write(dir, "bench", language); err != nil {
		return nil, err
	}
	if language == "javascript" {
		return os.ReadFile(filepath.Join(dir, "transform.js"))
	}
	build := exec.CommandContext(ctx, "go", "build", "-o", "transform.wasm")
	build.Dir, build.Env = dir, append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm")
	if out, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("build the Go transform: %w: %s", err, out)
	}
	return os.ReadFile(filepath.Join(dir, "transform.wasm"))
}

// loginValue returns a JSON value of transformValueBytes with the number n.
func loginValue(n int) []byte {
	v := fmt.Appendf(nil, `{"n":%d,"user":"user-%d","password":"secret-%d","country":"NZ","ok":true,"agent":"`, n, n%1000, n)
	return append(append(v, strings.Repeat("x", transformValueBytes-len(v)-2)...), `"}`...)
}

func (w *transformTestbed) fill(ctx context.Context, topic string, records int) error {
	if err := launch.CreateTopic(ctx, w.k, topic, transformPartitions); err != nil {
		return err
	}
	for first := 0; first < records; first += 10_000 {
		batch := make([]*kgo.Record, 10_000)
		for i := range batch {
			batch[i] = &kgo.Record{Topic: topic, Value: loginValue(first + i)}
		}
		if err := w.k.ProduceSync(ctx, batch...).FirstErr(); err != nil {
			return err
		}
	}
	return nil
}

// deploy deploys a transform at the end of its input. Its output has its name.
func (w *transformTestbed) deploy(ctx context.Context, name, input string, code []byte) (err error) {
	d := &api.Deployment{Input: input, Outputs: []string{name}, DeadLetter: name + "-bad"}
	if d.Code, err = api.Pack(code); err == nil {
		_, err = api.Call(ctx, w.k, api.Request{Verb: api.Deploy, Name: name, Deployment: d})
	}
	return err
}

// cpu returns the CPU seconds of the broker and its children, those that have ended included.
func (w *transformTestbed) cpu() float64 {
	sum, _ := readCPU(w.broker.PID()) // if the broker has died, the figure fails elsewhere
	return sum
}

// costs measures each kind of code, and a client that does the same.
func (w *transformTestbed) costs(ctx context.Context, code map[string][]byte) error {
	copying, err := w.clientCost(ctx, "many", manyRecords, false)
	if err != nil {
		return err
	}
	dropping, err := w.clientCost(ctx, "few", fewRecords, true)
	if err != nil {
		return err
	}
	for _, row := range []struct {
		language, does, input string
		records               int
		client                float64
	}{
		{"rust", "copies", "many", manyRecords, copying},
		{"go", "drops a field", "few", fewRecords, dropping},
		{"javascript", "drops a field", "few", fewRecords, dropping},
	} {
		if err := w.deploy(ctx, row.language, row.input, code[row.language]); err != nil {
			return err
		}
		began, before := time.Now(), w.cpu()
		if err := w.readFromStart(ctx, row.language, row.records); err != nil {
			return err
		}
		perCPU := float64(row.records) / (w.cpu() - before)
		r := newResult("transforms", "%s that %s, values of %d bytes", row.language, row.does, transformValueBytes)
		r.add("broker and child", "records per CPU-s", perCPU).add("rate", "records/s", float64(row.records)/time.Since(began).Seconds())
		r.add("broker and a franz-go client", "records per CPU-s", row.client).add("ratio", "×", perCPU/row.client)
		if row.language == "rust" {
			r.aim(perCPU >= copyRateAim, "at least %d records per CPU-s", copyRateAim)
		}
		if err := w.b.results.add(r); err != nil {
			return err
		}
	}
	return nil
}

// readFromStart has a transform read its whole input, and checks that it has written every record.
func (w *transformTestbed) readFromStart(ctx context.Context, name string, records int) error {
	ctx, cancel := context.WithTimeout(ctx, transformWait)
	defer cancel()
	for r := (api.Request{Verb: api.Resume, Name: name, From: "earliest"}); ; r = (api.Request{Verb: api.Describe, Name: name}) {
		resp, err := api.Call(ctx, w.k, r)
		if err != nil {
			return err
		}
		switch t := resp.Transforms[0]; {
		case t.State != api.Running || t.Counts.DeadLetters > 0:
			return fmt.Errorf("transform %s is %s, with %d dead letters: %s", name, t.State, t.Counts.DeadLetters, t.Cause)
		case t.Counts.Written == int64(records):
			return nil
		}
		if err := loop.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
}

// clientCost returns the records per CPU-second of the broker and a client that consumes and
// produces in transactions. With drop, it removes the field password as the Go transform does.
func (w *transformTestbed) clientCost(ctx context.Context, input string, records int, drop bool) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, transformWait)
	defer cancel()
	name := "client-" + input
	if err := launch.CreateTopic(ctx, w.k, name, transformPartitions); err != nil {
		return 0, err
	}
	s, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(w.ports.kafka), kgo.TransactionalID(name), kgo.ConsumerGroup(name), kgo.ConsumeTopics(input),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return 0, err
	}
	defer s.Close()
	m := startMeter(w.broker)
	for done := 0; done < records; {
		fetches := s.PollFetches(ctx)
		if err := errors.Join(fetches.Err(), s.Begin()); err != nil {
			return 0, err
		}
		produced := kgo.AbortingFirstErrPromise(s.Client())
		for r := range fetches.RecordsAll() {
			out := &kgo.Record{Topic: name, Partition: r.Partition, Value: r.Value}
			if drop {
				var fields map[string]json.RawMessage
				_ = json.Unmarshal(r.Value, &fields) // loginValue is valid
				delete(fields, "password")
				out.Value, _ = json.Marshal(fields)
			}
			s.Produce(ctx, out, produced.Promise())
		}
		if committed, err := s.End(ctx, produced.Err() == nil); err != nil || !committed {
			return 0, errors.Join(errors.New("the client's transaction is not committed"), err, produced.Err())
		}
		done += fetches.NumRecords()
	}
	u := m.stop()
	return float64(records) / (u.cpu[0] + u.own), nil
}

func sortedMs(times []time.Duration) []float64 {
	ms := make([]float64, len(times))
	for i, d := range times {
		ms[i] = d.Seconds() * 1000
	}
	slices.Sort(ms)
	return ms
}

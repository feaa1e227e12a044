package move

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/schema/serde"
)

// modelTopic is a topic with one partition.
type modelTopic struct {
	key                []byte // of new records
	batches            []record.Batch
	values             []string // by offset; empty for a marker
	start, stable      int64
	own                map[string]string
	sequences          map[record.Producer]int32 // the next one, by id and epoch
	coordinatorEpochs  map[int64]int32
	committed, changes int64 // the offset of a group, and the writes of moves
}

func (t *modelTopic) end() int64 { return int64(len(t.values)) }

func (t *modelTopic) blocked() bool {
	return t.own[SizeProperty] == "78" && t.own[CodecProperty] == "gzip"
}

func (t *modelTopic) append(b record.Batch) {
	b = slices.Clone(b)
	b.SetBaseOffset(record.Offset(t.end()))
	t.batches = append(t.batches, b)
	for r := range new(record.Reader).Records(b) {
		t.values = append(t.values, string(r.Value))
	}
}

const modelTimeMs = 1_700_000_000_000

func (t *modelTopic) add(values ...string) {
	for _, value := range values {
		b := record.Builder{Control: value == ""}
		b.Add(modelTimeMs, t.key, []byte(value))
		batch, _ := b.Build(0)
		t.append(batch)
	}
}

type modelCluster map[string]*modelTopic

func (c modelCluster) Topics([]string) (map[string]Topic, error) {
	all := map[string]Topic{}
	for name, t := range c {
		all[name] = Topic{Logs: []Log{{t.start, t.stable, t.end()}}}
	}
	return all, nil
}

func (c modelCluster) Properties([]string) (map[string]Properties, error) {
	all := map[string]Properties{}
	for name, t := range c {
		p := Properties{SizeProperty: {Value: "1000"}, CodecProperty: {Value: "producer"}, "cleanup.policy": {Value: "delete"}}
		for key, value := range t.own {
			p[key] = Property{Value: value, Inherited: p[key].Value, Own: true}
		}
		all[name] = p
	}
	return all, nil
}

func (c modelCluster) Fetch(p Partition, offset int64) (*kmsg.FetchResponseTopicPartition, error) {
	var resp kmsg.FetchResponseTopicPartition
	for _, b := range c[p.Topic].batches {
		if offset >= c[p.Topic].start && int64(b.NextOffset()) > offset && len(resp.RecordBatches) < 300 {
			resp.RecordBatches = append(resp.RecordBatches, b...)
		}
	}
	return &resp, nil
}

// world is a source, a controller and a fetcher, with a network that loses and delays writes.
type world struct {
	slowAlters bool // the source changes only one topic within WriteTimeout

	modelCluster // the source
	local        modelCluster
	t            *testing.T
	random       *rand.Rand
	now          time.Time
	mirrors      []*cluster.Mirror
	ids          int64
	fenced       bool // the fetcher knows the newest state
	load         bool // producers write to the source

	crashAt     cluster.SwitchStep
	crashes     int
	delayed     []func() (arrived bool)
	replaced    []func() // each lets an earlier leader take a step
	beforeWrite func()
	timeOutAt   cluster.SwitchStep // the deadline passes at this step
}

var (
	errCrash = errors.New("crash")
	errLost  = errors.New("no response")
	ownOfB   = map[string]string{SizeProperty: "600", CodecProperty: "uncompressed"}
)

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, modelCluster: modelCluster{}, local: modelCluster{}, random: rand.New(rand.NewPCG(seed, 0)), now: time.UnixMilli(modelTimeMs)}
	for _, name := range []string{"a", "b"} {
		w.modelCluster[name] = &modelTopic{own: map[string]string{}, sequences: map[record.Producer]int32{}, coordinatorEpochs: map[int64]int32{}}
		w.modelCluster[name].add("old", "")
		w.local[name] = &modelTopic{}
		w.mirrors = append(w.mirrors, &cluster.Mirror{Name: name, State: cluster.Mirroring})
	}
	maps.Copy(w.modelCluster["b"].own, ownOfB)
	return w
}

// request applies a change. At crashAt, the change may be lost or late, and its sender crashes or
// gets no response.
func (w *world) request(apply func() error) error {
	if s := w.mirrors[0].Switch; s == nil || s.Step != w.crashAt || w.crashes == 3 || w.random.IntN(3) > 0 {
		return apply()
	}
	w.crashes++
	switch due := w.now.Add(time.Duration(w.random.Int64N(int64(WriteTimeout)))); w.random.IntN(4) {
	case 0:
		_ = apply()
	case 1, 2:
		w.delayed = append(w.delayed, func() bool {
			if w.now.After(due) {
				_ = apply()
			}
			return w.now.After(due)
		})
	}
	if w.random.IntN(3) == 0 {
		return errLost
	}
	panic(errCrash)
}

func (w *world) Blocked([]string) (some, all bool, _ error) {
	a, b := w.modelCluster["a"].blocked(), w.modelCluster["b"].blocked()
	return a || b, a && b, nil
}

func (w *world) SetBlockProperties(values map[string]map[string]string, _ bool) error {
	if w.slowAlters && len(values) > 1 {
		return errors.New("timed out")
	}
	return w.request(func() error {
		for name, own := range values {
			t := w.modelCluster[name]
			maps.DeleteFunc(t.own, func(key, _ string) bool { return Block[key] != "" })
			maps.Copy(t.own, own)
			t.changes++
		}
		return nil
	})
}

func (w *world) Produce(p Partition, b record.Batch) (base int64, _ error) {
	if w.beforeWrite != nil {
		w.beforeWrite()
	}
	err := w.request(func() error {
		t, producer := w.modelCluster[p.Topic], record.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()}
		if t.blocked() || b.BaseSequence() != t.sequences[producer] || len(b) > 1000 {
			return errors.New("too large, or out of order")
		}
		base = t.end()
		t.sequences[producer] = int32((int64(b.BaseSequence()) + int64(b.RecordCount())) % (1 << 31))
		t.append(b)
		return nil
	})
	return base, err
}

func (w *world) Fill(p Partition, n, id int64, epoch int32) (int64, error) {
	t := w.modelCluster[p.Topic]
	err := w.request(func() error {
		if epoch < t.coordinatorEpochs[id] {
			return errors.New("fenced")
		}
		t.coordinatorEpochs[id] = epoch
		t.add(make([]string, n)...)
		return nil
	})
	return t.end(), err
}

func (w *world) Store(all []cluster.Mirror) error {
	return w.request(func() error {
		var next []*cluster.Mirror
		for i, m := range all {
			if m.Revision != w.mirrors[i].Revision {
				return cluster.ErrLinkChanged
			}
			m.Revision++
			next = append(next, &m)
		}
		w.mirrors, w.fenced = next, w.fenced && !next[0].Copies()
		return nil
	})
}

func (w *world) GroupCommits([]*cluster.Mirror) ([]func() error, error) {
	offset := w.local["a"].committed
	return []func() error{func() error {
		return w.request(func() error { w.modelCluster["a"].committed = offset; return nil })
	}}, nil
}

func (w *world) NewProducerID() (int64, error)         { w.ids++; return w.ids, nil }
func (w *world) Fence([]*cluster.Mirror) error         { w.fenced = !w.mirrors[0].Copies(); return nil }
func (w *world) CheckWrites([]string) error            { return nil }
func (w *world) SaveToBucket() error                   { return nil }
func (w *world) CopyRest() error                       { return nil }
func (w *world) ReleaseGroups([]*cluster.Mirror) error { return nil }

func (w *world) MissingSchemas() (map[serde.Ref]bool, error) {
	return map[serde.Ref]bool{{ID: 7}: true}, nil
}

// tick lets time pass, and everything but the current machine act.
func (w *world) tick() {
	w.now = w.now.Add(300 * time.Millisecond)
	w.delayed = slices.DeleteFunc(w.delayed, func(arrived func() bool) bool { return arrived() })
	for _, m := range w.mirrors {
		there, here := w.modelCluster[m.Name], w.local[m.Name]
		if w.random.IntN(3) == 0 {
			there.stable = there.end()
		}
		if w.load && !there.blocked() && w.random.IntN(2) == 0 {
			there.add(fmt.Sprint("source ", there.end()))
		}
		if !w.fenced && here.end() < there.stable {
			here.add(there.values[here.end():there.stable]...)
		}
		here.stable = here.end()
	}
	if len(w.replaced) > 0 && w.random.IntN(4) == 0 {
		w.replaced[w.random.IntN(len(w.replaced))]()
	}
}

func (w *world) machine() *Machine {
	return &Machine{Env: Env{Source: w, Local: w.local, Host: w, Now: func() time.Time { return w.now }, Each: func(n int, do func(int) error) (err error) {
		for i := range n {
			err = errors.Join(err, do(i))
		}
		return err
	}}}
}

func stepOrCrash(m *Machine, mirrors []*cluster.Mirror) (err error) {
	defer func() {
		if r := recover(); r == any(errCrash) {
			err = errCrash
		} else if r != nil {
			panic(r)
		}
	}()
	return m.Step(mirrors)
}

// move runs a move to its end, lets late requests arrive, and returns why the move was undone.
func (w *world) move(to cluster.MirrorState, flags cluster.Switch) (undone string) {
	w.t.Helper()
	w.begin(to, flags)
	return w.runUntil("")
}

func (w *world) begin(to cluster.MirrorState, flags cluster.Switch) {
	w.t.Helper()
	flags.TimeoutMs = cmp.Or(flags.TimeoutMs, 300_000)
	flags.DeadlineMs = w.now.UnixMilli() + flags.TimeoutMs
	begun, err := Begin(w.mirrors, w.mirrors, to, flags)
	if err != nil || w.Store(begun) != nil {
		w.t.Fatal(err)
	}
}

// runUntil runs a new machine until the move ends, or has reached a step.
func (w *world) runUntil(step cluster.SwitchStep) (undone string) {
	w.t.Helper()
	var err error
	m := w.machine()
	for n := 0; w.mirrors[0].Switch != nil && w.mirrors[0].Switch.Step != step; n++ {
		if s := w.mirrors[0].Switch; s.Step == w.timeOutAt {
			s.DeadlineMs = 0
		}
		if n == 5000 {
			w.t.Fatalf("stuck at %s: %v", w.mirrors[0].Switch.Step, err)
		}
		if old, view := m, w.mirrors; view[0].Switch.Step == w.crashAt && w.crashes < 3 && w.random.IntN(4) == 0 {
			// Another broker takes over. The old one goes on, with its old view.
			w.crashes++
			w.replaced, m = append(w.replaced, func() { _ = stepOrCrash(old, view) }), w.machine()
		}
		if err = stepOrCrash(m, w.mirrors); errors.Is(err, errCrash) || errors.Is(err, ErrReplaced) {
			m = w.machine()
		}
		w.tick()
	}
	for range 60 {
		w.tick()
	}
	return w.mirrors[0].Undone
}

package readreplica_test

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"testing"
	"time"
	"weak"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

// One partition's manifest cannot be read. The others are shown as far as the bucket has
// them, also by a replica that has just started.
func TestUnreadableManifestIsItsPartitionsTrouble(t *testing.T) {
	c := archivetest.NewCluster(t, 3)
	for range 3 {
		for n := range c.Logs {
			c.Fill(n, 3)
			c.Logs[n].Roll()
		}
		c.Step()
	}
	must(t, c.Mem.Put(t.Context(), c.Dir(1).Manifest(3), []byte("rot")))
	r := follow(t, c, readOnly(c.Mem))
	if r.RunOnce(t.Context()) == nil {
		t.Error("nobody is told")
	}
	for n, want := range []record.Offset{27, 0, 27} {
		if o, err := r.Partition(c.Dir(n).ID).Offsets(); err != nil || n != 1 && o.Archived != want {
			t.Errorf("partition %d: %+v, %v, want it archived up to %d", n, o, err, want)
		}
	}
	c.Clock = c.Clock.Add(time.Minute)
	_ = r.RunOnce(t.Context())
	if one, two := r.Lag(c.Dir(1).ID), r.Lag(c.Dir(2).ID); one != time.Minute || two != 0 {
		t.Errorf("the partition that lacks all has a lag of %s, one that lacks nothing of %s", one, two)
	}
}

// A replica starts when a partition's manifest cannot be read, and the next comes minutes
// later: from then on it follows the tail again, and not only from manifest to manifest.
func TestReplicaFollowsTheTailAfterAGap(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	second := func() {
		c.Fill(0, 1)
		c.Step()
	}
	for range 300 { // the first tail objects are collected
		c.Logs[0].Roll()
		c.Clock = c.Clock.Add(10 * time.Second)
		second()
	}
	n, _, _ := c.Set.List()[0].Archive.Manifest()
	must(t, c.Mem.Put(t.Context(), c.Dir(0).Manifest(n), []byte("rot")))
	r := follow(t, c, readOnly(c.Mem))
	told := 0
	for range 100 {
		second()
		if r.RunOnce(t.Context()) != nil {
			told++
		}
	}
	if told < 10 || told > 30 { // after an error the next run comes later, for all partitions
		t.Fatalf("it is told %d times", told)
	}
	c.Logs[0].Roll()
	for range 3 { // before the segment is in the bucket
		c.Fill(0, 1)
		c.Clock = c.Clock.Add(time.Second)
		must(t, c.Tails.RunOnce(t.Context()))
		_ = r.RunOnce(t.Context())
	}
	for range 6 {
		second()
		must(t, r.RunOnce(t.Context()))
	}
	o, err := r.Partition(c.Dir(0).ID).Offsets()
	if want := c.Logs[0].Marks().HighWatermark; err != nil || o.HighWatermark != want {
		t.Fatalf("%+v, %v, want up to %d", o, err, want)
	}
}

// There is no room for what the source has not archived. The replica goes on as soon as
// manifests cover what it holds, which no tail object can tell it while it reads none.
func TestFullReplicaGoesOnWithTheNextManifest(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	cfg := following(t, c, readOnly(c.Mem))
	cfg.MemoryMax = 2000
	r := readreplica.Open(cfg)
	for second := range 200 {
		c.Fill(0, 4)
		if second%20 == 19 {
			c.Logs[0].Roll()
		}
		c.Step()
		must(t, r.RunOnce(t.Context()))
		o, err := r.Partition(c.Dir(0).ID).Offsets()
		must(t, err)
		if behind := (c.Logs[0].Marks().HighWatermark - o.HighWatermark) / 12; behind > 30 {
			t.Fatalf("after %d s the replica is %d s behind", second, behind)
		}
	}
}

// What a tail object has of one partition is damaged. The others are shown, the damage is
// told with its partition, and the next manifest mends it.
func TestDamagedExtentIsItsPartitionsTrouble(t *testing.T) {
	c := archivetest.NewCluster(t, 3)
	c.Step()
	for n := range c.Logs {
		c.Fill(n, 1)
	}
	c.Step()
	key := c.Layout.Tail(manifest.Series{Node: 1, Boot: 1}, 2)
	body, err := c.Mem.Get(t.Context(), key, 0, -1)
	must(t, err)
	tail, err := manifest.DecodeTail(body)
	must(t, err)
	tail.Data[tail.Extents[1].Position+tail.Extents[1].Length-1] ^= 1
	must(t, c.Mem.Put(t.Context(), key, body))
	r := follow(t, c, readOnly(c.Mem))
	if err := r.RunOnce(t.Context()); !errors.Is(err, manifest.ErrCorrupt) || !strings.Contains(err.Error(), "flights-1") {
		t.Errorf("what is told is %v", err)
	}
	ends := func(want ...record.Offset) {
		t.Helper()
		for n, want := range want {
			if o, err := r.Partition(c.Dir(n).ID).Offsets(); err != nil || o.HighWatermark != want {
				t.Errorf("partition %d: %+v, %v, want up to %d", n, o, err, want)
			}
		}
	}
	ends(3, 0, 3)
	c.Clock = c.Clock.Add(time.Minute)
	if lag := r.Lag(c.Dir(1).ID); lag < time.Minute {
		t.Errorf("the lag is %s after a minute", lag)
	}
	c.Logs[1].Roll()
	c.Step()
	must(t, r.RunOnce(t.Context()))
	ends(3, 3, 3)
}

// A tail object cannot be read at all, nor the one after it: what follows them is read all
// the same. While the bucket answers rubbish to everything, none is passed over.
func TestDamagedTailObjectIsPassedOver(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	store := readOnly(c.Mem)
	r := follow(t, c, store)
	second := func() error {
		c.Fill(0, 1)
		c.Step()
		return r.RunOnce(t.Context())
	}
	for range 3 {
		must(t, second())
	}
	s := manifest.Series{Node: 1, Boot: 1}
	for n := range uint64(6) {
		must(t, c.Mem.Put(t.Context(), c.Layout.Tail(s, 4+n), []byte("rubbish")))
		if r.RunOnce(t.Context()) == nil {
			t.Fatal("nobody is told")
		}
	}
	for n := range uint64(6) {
		must(t, c.Mem.Delete(t.Context(), c.Layout.Tail(s, 4+n)))
	}
	must(t, second())
	ends := func(want record.Offset) {
		t.Helper()
		if o, err := r.Partition(c.Dir(0).ID).Offsets(); err != nil || o.HighWatermark != want {
			t.Fatalf("%+v, %v, want up to %d", o, err, want)
		}
	}
	ends(12)
	for n := range uint64(2) {
		c.Fill(0, 1)
		c.Step()
		must(t, c.Mem.Put(t.Context(), c.Layout.Tail(s, 5+n), []byte("rubbish")))
	}
	for range 5 {
		_ = second()
	}
	c.Logs[0].Roll() // closes the gap
	must(t, second())
	must(t, second())
	ends(c.Logs[0].Marks().HighWatermark)
}

// The source's newest metadata cannot be read, for rot or since a newer version wrote it.
// Its logs are followed all the same, also after it has started again.
func TestLogsAreFollowedBesideUnreadableMetadata(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Step()
	r := follow(t, c, readOnly(c.Mem))
	must(t, r.RunOnce(t.Context()))
	c.Boot(c.Mem)
	c.Step()
	must(t, c.Mem.Put(t.Context(), c.Layout.Metadata(100), []byte("rot")))
	told := false
	for range 10 {
		c.Fill(0, 1)
		c.Step()
		told = r.RunOnce(t.Context()) != nil || told
	}
	if o, err := r.Partition(c.Dir(0).ID).Offsets(); err != nil || o.HighWatermark != 30 || !told {
		t.Fatalf("%+v, %v, want up to 30; told: %v", o, err, told)
	}
}

// The bucket lists the source's metadata and does not find it, for a moment. That is no
// cluster without topics: a broker would drop all of them, with its groups' offsets.
func TestMetadataThatIsNotFoundIsNotEmpty(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Step()
	missing := 0
	store := &objstore.Fault{Store: c.Mem, Rule: func(call objstore.Call) objstore.Effect {
		if missing > 0 && call.Op == objstore.OpGet && strings.HasPrefix(call.Key, c.Layout.MetadataPrefix()) {
			missing--
			return objstore.Effect{Err: objstore.ErrNotFound}
		}
		return objstore.Effect{}
	}}
	for _, missing = range []int{1, 10} {
		r := follow(t, c, store)
		for range 3 {
			if err := r.RunOnce(t.Context()); err == nil && len(r.Topics()) != 1 {
				t.Fatalf("the source is taken to have the topics %v", r.Topics())
			}
		}
	}
}

// kept sees which bodies of tail objects are still in memory.
type kept struct {
	objstore.Store
	bodies []weak.Pointer[byte]
}

func (k *kept) Get(ctx context.Context, key string, from, length int64) ([]byte, error) {
	body, err := k.Store.Get(ctx, key, from, length)
	if err == nil && strings.Contains(key, "/tail/") {
		k.bodies = append(k.bodies, weak.Make(&body[0]))
	}
	return body, err
}

// A quiet partition keeps a batch of each tail object for a quarter of an hour, while a busy
// one fills them. Only the batch stays in memory, not the object.
func TestQuietPartitionDoesNotKeepTailObjectsInMemory(t *testing.T) {
	c := archivetest.NewCluster(t, 2)
	store := &kept{Store: c.Mem}
	r := follow(t, c, store)
	for range 20 {
		c.Fill(0, 1)
		c.Fill(1, 50)
		c.Logs[1].Roll()
		c.Step()
		must(t, r.RunOnce(t.Context()))
	}
	runtime.GC()
	held := 0
	for _, b := range store.bodies {
		if b.Value() != nil {
			held++
		}
	}
	if held > 1 || len(store.bodies) < 20 {
		t.Errorf("%d of %d tail objects are in memory", held, len(store.bodies))
	}
	runtime.KeepAlive(r)
}

// The source archives a topic again from its start, since its tiering was off for a moment. Until
// the bucket has the records again a reader of them is to wait, and not to be sent elsewhere.
func TestReaderWaitsWhileTheSourceArchivesAnew(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Fill(0, 5)
	c.Logs[0].Roll()
	c.Step()
	c.Fill(0, 1)
	c.Step()
	r := follow(t, c, readOnly(c.Mem))
	must(t, r.RunOnce(t.Context()))
	log := c.Logs[0].Clone() // the next leader's, which has not sealed it
	log.Forget()
	log.Lead(6, true)
	c.Logs[0] = log
	c.Boot(c.Mem)
	c.Step()
	c.Clock = c.Clock.Add(10 * time.Second)
	must(t, r.RunOnce(t.Context()))
	p := r.Partition(c.Dir(0).ID)
	for _, at := range []record.Offset{0, 6, 15} {
		res, err := p.Read(t.Context(), logio.ReadRequest{Offset: at, BytesMax: 1, MinOne: true, CurrentEpoch: -1})
		if len(res.Batches) == 0 && !errors.Is(err, logio.ErrStorage) {
			t.Errorf("a read at %d gives nothing, and %v", at, err)
		}
	}
}

// A request takes 30 ms, and hundreds of manifests are looked at every five minutes. The tail
// is read meanwhile, and each manifest has its turn.
func TestManifestsDoNotHoldUpTheTail(t *testing.T) {
	c := archivetest.NewCluster(t, 200)
	for _, l := range c.Logs {
		l.Append(1, c.Clock.UnixMilli())
		l.Roll()
	}
	c.Step()
	looks := map[string]int{}
	store := &objstore.Fault{Store: c.Mem, Rule: func(call objstore.Call) objstore.Effect {
		if call.Op == objstore.OpHead {
			looks[call.Key]++
		}
		return objstore.Effect{Delay: func(context.Context) { c.Clock = c.Clock.Add(30 * time.Millisecond) }}
	}}
	r := follow(t, c, store)
	must(t, r.RunOnce(t.Context()))
	for begin := c.Clock; c.Clock.Sub(begin) < 10*time.Minute; c.Clock = c.Clock.Add(250 * time.Millisecond) {
		run := c.Clock
		must(t, r.RunOnce(t.Context()))
		if d := c.Clock.Sub(run); d > time.Second {
			t.Fatalf("after %s the tail waits for %s", run.Sub(begin), d)
		}
	}
	if len(looks) < len(c.Logs) {
		t.Errorf("%d of %d manifests were looked at", len(looks), len(c.Logs))
	}
}

// The last tail object of a dead broker is corrupt. The replica reports that once. It does not read
// the object again at every poll, and does not count it as lag of partitions that other brokers now
// lead.
func TestDamagedEndOfADeadSeriesIsToldOnce(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Fill(0, 1)
	c.Step()
	c.Fill(0, 1)
	c.Step()
	must(t, c.Mem.Put(t.Context(), c.Layout.Tail(manifest.Series{Node: 1, Boot: 1}, 2), []byte("rot")))
	c.Boot(c.Mem)
	gets := 0
	r := follow(t, c, counted(c.Mem, "/tail/1-1/", &gets))
	told := 0
	for range 300 {
		c.Fill(0, 1)
		c.Clock = c.Clock.Add(time.Second)
		must(t, c.Tails.RunOnce(t.Context()))
		if r.RunOnce(t.Context()) != nil {
			told++
		}
	}
	if lag := r.Lag(c.Dir(0).ID); told != 1 || gets > 250 || lag > time.Second {
		t.Errorf("it is told %d times, with %d requests, and a lag of %s", told, gets, lag)
	}
}

// The bucket lists the source's newest metadata, or a partition's manifest, and never finds
// it. All other logs are followed.
func TestObjectThatIsNeverFoundDelaysNoOther(t *testing.T) {
	for _, start := range []bool{false, true} {
		c := archivetest.NewCluster(t, 3)
		missing := c.Dir(0).ManifestPrefix()
		store := &objstore.Fault{Store: c.Mem, Rule: func(call objstore.Call) objstore.Effect {
			if call.Op == objstore.OpGet && strings.HasPrefix(call.Key, missing) {
				return objstore.Effect{Err: objstore.ErrNotFound}
			}
			return objstore.Effect{}
		}}
		r := follow(t, c, store)
		second := func() error {
			for n := range c.Logs {
				c.Fill(n, 1)
				c.Logs[n].Roll()
			}
			c.Step()
			return r.RunOnce(t.Context())
		}
		if !start {
			missing = "nothing"
			must(t, second())
			missing = c.Layout.MetadataPrefix()
			must(t, c.Mem.Put(t.Context(), c.Layout.Metadata(100), nil))
		}
		told := 0
		for range 20 {
			if second() != nil {
				told++
			}
		}
		if told == 0 || told > 5 { // after an error the next run comes later, for all partitions
			t.Errorf("it is told %d times", told)
		}
		for n := 1; n < 3; n++ {
			if o, err := r.Partition(c.Dir(n).ID).Offsets(); err != nil || o.HighWatermark != c.Logs[n].Marks().HighWatermark {
				t.Errorf("partition %d: %+v, %v", n, o, err)
			}
		}
	}
}

// A tail object is damaged, and the bucket is away for a moment when the one after it is
// looked for. Only the damaged one is passed over.
func TestSoundObjectIsNotPassedOver(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	for n := range 4 {
		c.Fill(0, 1)
		must(t, c.Set.RunOnce(t.Context()))
		must(t, c.Tails.RunOnce(t.Context()))
		if n == 1 {
			c.Logs[0].Roll()
		}
	}
	must(t, c.Housekeeper.RunOnce(t.Context()))
	s := manifest.Series{Node: 1, Boot: 1}
	must(t, c.Mem.Put(t.Context(), c.Layout.Tail(s, 2), []byte("rot")))
	away := true
	r := follow(t, c, &objstore.Fault{Store: c.Mem, Rule: func(call objstore.Call) objstore.Effect {
		if away && call.Key == c.Layout.Tail(s, 3) {
			away = false
			return objstore.Effect{Err: objstore.ErrUnavailable}
		}
		return objstore.Effect{}
	}})
	for range 4 {
		_ = r.RunOnce(t.Context())
	}
	if o, err := r.Partition(c.Dir(0).ID).Offsets(); err != nil || o.HighWatermark != 12 || away {
		t.Errorf("%+v, %v, want up to 12", o, err)
	}
}

// A source that lives writes tail objects that the replica cannot read, as one of a newer
// version may. The replica lacks what they hold, and says so.
func TestUnreadableTailIsLag(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Fill(0, 1)
	c.Step()
	r := follow(t, c, readOnly(c.Mem))
	must(t, r.RunOnce(t.Context()))
	for n := range uint64(200) {
		c.Clock = c.Clock.Add(time.Second)
		must(t, c.Mem.Put(t.Context(), c.Layout.Tail(manifest.Series{Node: 1, Boot: 1}, 2+n), []byte("new")))
		for range 4 {
			c.Clock = c.Clock.Add(250 * time.Millisecond)
			_ = r.RunOnce(t.Context())
		}
	}
	if lag := r.Lag(c.Dir(0).ID); lag < 399*time.Second {
		t.Errorf("the lag is %s after 400 s", lag)
	}
}

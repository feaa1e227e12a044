package server

import (
	goflag "flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/internal/record"
	"tidewater/internal/testrace"
)

// The test of all features together. A seed chooses a sequence of what operators and users do, on a
// source and a read replica with different settings. After each step, both must match a plain
// model.
//
//	together_test.go             the model, and the choice of steps
//	together_steps_test.go       the steps: each changes the cluster and the model
//	together_tables_test.go      the steps of engines, replays, rebuilds and drops
//	together_views_test.go       the steps for views
//	together_transforms_test.go  the steps and the comparison for transforms
//	together_proxy_test.go       the steps and the comparison for the HTTP proxy
//	together_shares_test.go      the steps and the comparison for dead letters of a share group
//	together_others_test.go      the steps and the comparison for an external catalog and Glue
//	together_links_test.go       the steps and the comparison for a cluster link
//	together_check_test.go       the comparison
//
// A new feature adds its steps to the list in together_steps_test.go, and its state to the model.

var (
	togetherSeeds = goflag.String("together", "", "seeds of TestFeaturesTogether, as FIRST or FIRST-LAST")
	togetherSteps = goflag.Int("together-steps", 14, "steps of each seed of TestFeaturesTogether")
)

// Shows that nothing is missing unless a command said so, and that nothing deleted comes back
// unless a command asked for it.
func TestFeaturesTogether(t *testing.T) {
	t.Parallel()
	first, last := uint64(1), uint64(3)
	if *togetherSeeds != "" {
		if n, _ := fmt.Sscanf(*togetherSeeds, "%d-%d", &first, &last); n == 0 {
			t.Fatalf("-together %s: want FIRST or FIRST-LAST", *togetherSeeds)
		} else if n == 1 {
			last = first
		}
	}
	// More clusters at a time would mostly wait for the CPU.
	turns := make(chan struct{}, 4)
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			w := newMoveWorld(t)
			if seed%2 == 0 {
				w.way.all(far)
			}
			turns <- struct{}{}
			t.Cleanup(func() { <-turns })
			newTogether(w, seed).run(*togetherSteps)
		})
	}
}

// A replica drops a topic while it is not tiered, and follows it again under the same id.
func TestReplicaFollowsATopicThatComesBackTwice(t *testing.T) {
	r := newTogether(newMoveWorld(t), 1)
	topic := &topicModel{id: r.source.topic("t", 1, tiered()), tiered: true, offset: -1}
	r.topics["t"] = topic
	for range 5 {
		r.source.flush()
		r.eventually("the replica has the topic if it is tiered", func() error {
			return unless((r.replica.controller.View().Topic(topic.id) != nil) == topic.tiered, "not yet")
		})
		r.switchTiering()
	}
}

// An upsert table keeps its rows through a promote and back, on the source and on the replica. A
// replay on the promoted cluster gives a row to a letter from before.
func TestUpsertTableIsPromoted(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"2", "3"} {
		t.Run("version "+version, func(t *testing.T) {
			r := newTogether(newMoveWorld(t), 1)
			r.upserts = version
			r.createWithTable("t", autoNamespace)
			for _, step := range []func() bool{r.produce, r.produceLetter, r.promote, r.replay, r.produce, r.promote, r.produce} {
				if !step() {
					t.Fatal("a step found nothing to do")
				}
				r.remember()
			}
		})
	}
}

// A consumer over HTTP and the dead letters of a share group continue on each successor of their
// cluster.
func TestProxyAndDeadLettersMeetOtherFeatures(t *testing.T) {
	testrace.SkipSlow(t)
	r := newTogether(newMoveWorld(t), 1)
	r.topics["t"] = &topicModel{id: r.source.topic("t", 1, tiered()), tiered: true, offset: -1}
	for _, step := range []func() bool{r.produceOverHTTP, r.rejectRecords, r.consumeOverHTTP, r.restoreAt, r.rejectRecords, r.remount, r.rejectRecords} {
		if !step() {
			t.Fatal("a step found nothing to do")
		}
		r.remember()
	}
}

// A restore to a time before a rebuild brings the rows back that the rebuild has lost.
func TestRebuildMeetsOtherFeatures(t *testing.T) {
	testrace.SkipSlow(t)
	r := newTogether(newMoveWorld(t), 1)
	r.createWithTable("t", autoNamespace)
	toFirstMoment := func() bool { r.past = r.past[:1]; return r.restoreAt() }
	for _, step := range []func() bool{r.expire, r.produceLetter, r.rebuildTable, toFirstMoment, r.dropTables} {
		if !step() {
			t.Fatal("a step found nothing to do")
		}
		r.remember()
	}
}

// model is what a cluster must have. Each topic has one partition.
type model struct {
	topics     map[string]*topicModel
	schemas    map[string]int // ids by subject
	transforms map[string]transformModel
	link       linkModel
	// rejected has the offset below which the share group has rejected all records of a topic.
	rejected map[record.TopicID]int
	// shareLetters has topic, offset and value of each of its letters. It is nil while the group has
	// no dead-letter topic.
	shareLetters map[string]bool
}

// topicModel is what a topic must have.
type topicModel struct {
	id     record.TopicID
	tiered bool
	// values are those of the offsets from 0 on. The log has them from start on.
	values []string
	start  int
	// compacted says that the log may lack a record whose key occurs again.
	compacted bool
	// compactedLater, in a past moment, says that compaction was switched on since.
	compactedLater bool
	// offset is that of the group sourceGroup, -1 for none.
	offset int
	// namespace is that of the table, empty for none. The table has a row for each offset in rows.
	namespace string
	rows      []int
	// elsewhere is the property that names another catalog for the table, or empty.
	elsewhere string
	// letters are the offsets of the dead letters that wait for a replay. While there are some, the
	// topic has strictSchema.
	letters []int
	// masked says that the topic's policy removes the field card.
	masked bool
	// shared says that another topic has or had the same values.
	shared bool
}

func (m model) clone() model {
	out := model{topics: map[string]*topicModel{}, schemas: maps.Clone(m.schemas), transforms: maps.Clone(m.transforms),
		rejected: maps.Clone(m.rejected), shareLetters: maps.Clone(m.shareLetters), link: m.link}
	for name, t := range m.topics {
		out.topics[name] = t.clone()
	}
	return out
}

func (t topicModel) clone() *topicModel {
	t.values, t.rows, t.letters = slices.Clone(t.values), slices.Clone(t.rows), slices.Clone(t.letters)
	return &t
}

// moment is a state to which a restore can go back.
type moment struct {
	at time.Time
	model
}

// tagged is a tag of a table, which must keep its rows whatever happens to the topic.
type tagged struct {
	namespace, table, tag string // table is the uuid
	rows                  []int
}

// together is one run.
type together struct {
	*moveWorld
	rng *rand.Rand
	// bucket is the URL of the bucket that decides. grace is delete-grace of all brokers.
	bucket string
	grace  time.Duration
	// upserts is the format version of the tables if they have one row per key, and otherwise empty.
	upserts string

	// others is nil in most seeds.
	others *otherCatalogs
	// upstream is nil until a step creates a link.
	upstream *upstream

	source, replica *node
	model
	past []moment
	tags []tagged
	// views has the SQL of each view. hadViews stays set when the last one is dropped.
	views    map[string]string
	hadViews bool
	// onReplica has each topic as the group replicaGroup last read it. It reads on the replica only.
	onReplica    map[string]*topicModel
	replicaGroup string
	// erased are texts that must leave the bucket.
	erased []string
	// epochs has the highest leader epoch of each name, and schemaIDs all ids so far.
	epochs    map[string]int32
	schemaIDs []int

	made int      // counts the names that were made
	done []string // the steps so far
}

const sourceGroup = "billing"

func newTogether(w *moveWorld, seed uint64) *together {
	var others *otherCatalogs
	if seed%3 == 0 {
		others = openOtherCatalogs(w)
	}
	r := &together{moveWorld: w, others: others, rng: rand.New(rand.NewPCG(seed, 0)), bucket: w.configIn("").Bucket, epochs: map[string]int32{},
		model: model{topics: map[string]*topicModel{}, schemas: map[string]int{}, transforms: map[string]transformModel{}, rejected: map[record.TopicID]int{}},
		views: map[string]string{}}
	r.upserts = []string{"3", "", "", "2"}[seed%4]
	// With a long grace period, deleted topics can come back. With a short one, they must leave the
	// bucket.
	r.grace = oneOf(r, time.Second, time.Hour)
	w.t.Cleanup(func() {
		if w.t.Failed() || *togetherSeeds != "" {
			w.t.Logf("make together SEED=%d repeats this run, with delete-grace %s:\n%s", seed, r.grace, strings.Join(r.done, "\n"))
		}
	})
	// Brokers that start after a move must be able to follow a move back.
	keys := fmt.Sprintf("- bucket: %s\n- bucket: %s\n  bucket-access-key: %s\n  bucket-secret-key: %s\n",
		r.to, r.bucket, w.store.AccessKey(), w.store.SecretKey())
	r.must(os.WriteFile(w.keys, []byte(keys), 0o600))
	// Only the first cluster is told to keep records. All records are 30 days old.
	cfg := r.config(w.t.TempDir())
	cfg.RestoreWindow, cfg.KafkaProperties = 2*time.Hour, nil
	name, where := oneOf(r, "log.retention.ms", "log.retention.hours"), oneOf(r, "file", "broker", "cluster")
	if where == "file" {
		cfg.KafkaProperties = map[string]string{name: "-1"}
	}
	r.source = openNode(w.t, cfg)
	switch where {
	case "broker":
		r.source.setProperty(name, "-1", cfg.NodeID)
	case "cluster":
		r.source.setProperty(name, "-1")
	}
	r.source.flush()
	r.startReplica(w.t.TempDir())
	return r
}

// config returns the settings of a broker that would delete all records by itself.
func (r *together) config(dir string) Config {
	c := r.configIn(dir)
	c.Bucket, c.DeleteGrace, c.TailEvery = r.bucket, r.grace, 100*time.Millisecond
	c.journalFileBytes = togetherFileBytes
	// A promote listens on the same ports again.
	c.AdminAddr, c.CatalogAddr, c.RegistryAddr, c.ProxyAddr = ownAddr(), ownAddr(), ownAddr(), ownAddr()
	c.KafkaProperties = oneOf(r, nil, map[string]string{"log.retention.ms": "1"}, map[string]string{"log.retention.bytes": "1"},
		map[string]string{"log.cleanup.policy": "compact", "log.cleaner.max.compaction.lag.ms": "1"})
	return r.withOtherCatalogs(c)
}

func (r *together) startReplica(dir string) {
	cfg := r.config(dir)
	cfg.Replica = true
	r.replica, r.onReplica, r.replicaGroup = openNode(r.t, cfg), map[string]*topicModel{}, r.name("reports")
}

// run takes some steps, and compares after each.
func (r *together) run(steps int) {
	actions := slices.Concat(togetherActions, ownCatalogActions)
	if r.others != nil {
		actions = slices.Concat(togetherActions, otherCatalogActions)
		r.createElsewhere()
		r.remember()
	}
	if r.rng.IntN(3) == 0 { // a link that begins later seldom gets as far as a rollback
		actions = append(actions, slices.Repeat([]func(*together) bool{(*together).changeLink}, len(actions)/2)...)
		r.createLink()
		r.remember()
	}
	r.createTopic()
	for len(r.done) <= steps {
		if s := actions[r.rng.IntN(len(actions))]; s(r) {
			r.remember()
		}
	}
}

// remember compares the clusters with the model, and adds a moment for later restores.
func (r *together) remember() {
	r.source.flush()
	r.check()
	r.source.point()
	now := time.Now()
	r.past = append(r.past, moment{now, r.clone()})
	// A restore keeps all changes of its millisecond, so the next step must begin in a later one.
	until(r.t, "the clock goes on", func() error { return unless(time.Now().UnixMilli() > now.UnixMilli(), "not yet") })
}

// say records a step before it runs.
func (r *together) say(format string, args ...any) {
	r.done = append(r.done, strings.ReplaceAll(fmt.Sprintf(format, args...), strings.Repeat("x", 200), "…"))
}

// name returns a name that was not used yet.
func (r *together) name(prefix string) string {
	r.made++
	return fmt.Sprint(prefix, r.made)
}

func oneOf[T any](r *together, choices ...T) T { return choices[r.rng.IntN(len(choices))] }

// pick returns a random topic that fits, or nil. The topic of a link has its own steps.
func (r *together) pick(fits func(*topicModel) bool) (string, *topicModel) {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(r.topics)), func(name string) bool { return name == r.link.topic || !fits(r.topics[name]) })
	if len(names) == 0 {
		return "", nil
	}
	name := oneOf(r, names...)
	return name, r.topics[name]
}

// inPast calls change for a topic in each moment that has it.
func (r *together) inPast(id record.TopicID, change func(m *moment, name string)) {
	for i := range r.past {
		for name, t := range r.past[i].topics { // at most one has the id
			if t.id == id {
				change(&r.past[i], name)
			}
		}
	}
}

// forgetPast drops the moments that have a topic: the bucket may no longer have its records.
func (r *together) forgetPast(id record.TopicID) {
	r.inPast(id, func(m *moment, _ string) { m.at = time.Time{} })
	r.past = slices.DeleteFunc(r.past, func(m moment) bool { return m.at.IsZero() })
}

func (r *together) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

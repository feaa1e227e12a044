package server

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/internal/testrace"
	"tidewater/link/api"
	"tidewater/recovery/mount"
	"tidewater/tiering/manifest"
)

// The steps of TestFeaturesTogether for a cluster link. Its source is a third cluster, called
// upstream, because "source" is the writable cluster here. The mirror topic is among the model's
// topics, so it gets all their comparisons. Other steps pick it only after the link is deleted.

// Shows what docs/decisions/0070-cluster-links.md says about links and other features.
func TestLinkMeetsOtherFeatures(t *testing.T) {
	testrace.SkipSlow(t)
	t.Parallel()
	type steps = []func() bool
	// backTo restores to the moment after a step. Step 0 creates the link.
	backTo := func(r *together, step int) func() bool {
		return func() bool { r.past = r.past[step : step+1]; return r.restoreAt() }
	}
	for name, stepsOf := range map[string]func(r *together) steps{
		"a mirror follows": func(r *together) steps {
			return steps{r.restore, r.promote, r.moveBucket, r.interruptLink, r.drill, r.restoreTopic, r.remountMirror, r.deleteLink, r.produce}
		},
		"a successor moves back": func(r *together) steps {
			return steps{r.cutOver, r.restore, r.promote, r.moveBucket, r.moveBack, r.cutOver, r.remountMirror}
		},
		"a restore loses a cutover":  func(r *together) steps { return steps{r.cutOver, backTo(r, 0), r.cutOver, r.moveBack} },
		"a restore loses a rollback": func(r *together) steps { return steps{r.cutOver, r.moveBack, backTo(r, 1), r.produce} },
		"a deletion lasts":           func(r *together) steps { return steps{r.cutOver, r.deleteMirror, r.restore, r.mirrorAgain} },
	} {
		t.Run(name, func(t *testing.T) {
			r := newTogether(newMoveWorld(t), 1)
			for _, step := range append(steps{r.createLink}, stepsOf(r)...) {
				if !step() {
					t.Fatal("a step found nothing to do")
				}
				r.remember()
			}
		})
	}
}

// linkModel is the link "old", which selects one topic. The zero value is no link.
type linkModel struct {
	// topic is missing among the model's topics if its mirror was deleted.
	topic     string
	namespace string // of its table, empty for none
	// cutAt is the offset of the cutover, and 0 while the topic follows.
	cutAt int
	// inherited says that a restore or a promote has paused the link.
	inherited bool
}

// upstream is the link's source. It is not in the model, because no restore takes it back.
type upstream struct {
	*node
	logs    map[string]*topicModel
	blocked map[string]bool
}

// changeLink takes a step that fits the state of the link.
func (r *together) changeLink() bool {
	switch {
	case r.link.topic == "":
		return r.createLink()
	case r.topics[r.link.topic] == nil:
		return oneOf(r, r.mirrorAgain, r.mirrorAgain, r.deleteLink)()
	case r.link.cutAt > 0:
		return oneOf(r, r.moveBack, r.moveBack, r.moveBack, r.remountMirror, r.deleteMirror, r.deleteLink)()
	}
	return oneOf(r, r.cutOver, r.cutOver, r.cutOver, r.interruptLink, r.interruptLink, r.remountMirror, r.deleteMirror, r.deleteLink)()
}

func (r *together) createLink() bool {
	if r.upstream == nil {
		r.upstream = &upstream{openNode(r.t, testConfig(r.t.TempDir())), map[string]*topicModel{}, map[string]bool{}}
	}
	name := r.name("mirror")
	r.link = linkModel{topic: name, namespace: oneOf(r, "", "topics", "topics")}
	spec := api.Spec{Source: []string{r.upstream.KafkaAddr()}, Topics: []string{name}, Table: r.link.namespace != ""}
	if spec.Table {
		spec.Configs = map[string]string{"tidewater.iceberg.mode": "key_value", "tidewater.iceberg.namespace": r.link.namespace}
		if r.upserts != "" {
			spec.Configs["tidewater.iceberg.upsert"], spec.Configs["tidewater.iceberg.format.version"] = "key", r.upserts
		}
	}
	r.say("link to %s with %v", name, spec.Configs)
	r.upstream.logs[name] = &topicModel{id: r.upstream.topic(name, 1, map[string]string{"retention.ms": "-1"})}
	r.produceUpstream()
	r.source.mustLink(api.Request{Verb: api.Create, Spec: &spec})
	r.awaitMirror()
	return true
}

// awaitMirror adds a new mirror topic to the model. checkLink adds its records.
func (r *together) awaitMirror() {
	name := r.link.topic
	r.source.untilLinkShows(name + " mirroring")
	r.topics[name], r.link.cutAt = &topicModel{id: r.source.idOf(name).Topic, tiered: true, shared: true, namespace: r.link.namespace}, 0
}

// produceUpstream produces some records and commits an offset there, unless the topic is blocked.
func (r *together) produceUpstream() {
	if name := r.link.topic; !r.upstream.blocked[name] {
		t := r.upstream.logs[name]
		r.sendTo(r.upstream.node, r.newRecords(name, t, 1+r.rng.IntN(8), 0))
		t.offset = len(t.values) - r.rng.IntN(2)
		r.upstream.commitAt(sourceGroup, name, int64(t.offset))
	}
}

// interruptLink lets an operator act while the paused mirror lacks records.
func (r *together) interruptLink() bool {
	r.say("pause %s, produce upstream, and resume it after the next step", r.link.topic)
	r.source.mustLink(api.Request{Verb: api.Pause, Topics: []string{r.link.topic}})
	r.produceUpstream()
	r.disturb()
	r.resumeLink()
	return true
}

// resumeLink first checks that the pause has held.
func (r *together) resumeLink() {
	if name, t := r.link.topic, r.topics[r.link.topic]; t != nil {
		r.eventually("the paused link has copied nothing", func() error { return r.compareLog(r.source, name, t) })
		if r.link.cutAt == 0 {
			r.source.untilLinkShows(name + " paused")
			r.wantProducersRefused()
		}
	}
	r.source.mustLink(api.Request{Verb: api.Resume})
	r.link.inherited = false
}

func (r *together) wantProducersRefused() {
	if r.source.produce(r.link.topic, 0, batchOf(r.t, nil, nil)).ErrorCode == 0 {
		r.t.Fatalf("the mirror topic %s accepts a record", r.link.topic)
	}
}

func (r *together) moveRequest(verb api.Verb) api.Request {
	return api.Request{Verb: verb, Topics: []string{r.link.topic}, Move: api.MoveFlags{TimeoutMs: patience.Milliseconds()}}
}

func (r *together) cutOver() bool {
	name, t := r.link.topic, r.topics[r.link.topic]
	r.say("cut %s over, and produce to it", name)
	r.produceUpstream()
	r.source.mustLink(r.moveRequest(api.Cutover))
	r.source.untilLinkShows(name + " cut-over")
	r.followUpstream(t)
	r.link.cutAt, r.upstream.blocked[name] = len(t.values), true
	r.append(name, t)
	return true
}

func (r *together) moveBack() bool {
	name, t := r.link.topic, r.topics[r.link.topic]
	r.say("move %s back, and produce upstream", name)
	r.source.mustLink(r.moveRequest(api.Rollback))
	r.source.untilLinkShows(name + " mirroring")
	r.upstream.wantCommitted(sourceGroup, name, int64(t.offset))
	r.link.cutAt, r.upstream.blocked[name], r.upstream.logs[name].values = 0, false, slices.Clone(t.values)
	r.produceUpstream()
	return true
}

// remountMirror is refused before a cutover. After one, the link takes the topic as deleted.
func (r *together) remountMirror() bool {
	if name := r.link.topic; r.link.cutAt > 0 {
		r.remountTopic(name, r.topics[name])
	} else {
		r.say("try to unmount %s", name)
		r.source.jobFails(mount.Request{Action: mount.Unmount, Topic: name}, "is a mirror topic")
		r.produceUpstream()
	}
	return true
}

func (r *together) deleteMirror() bool {
	name := r.link.topic
	r.say("delete %s", name)
	r.source.delete(name)
	if r.grace < time.Hour {
		r.forgetPast(r.topics[name].id)
	}
	delete(r.topics, name)
	return true
}

func (r *together) mirrorAgain() bool {
	r.say("mirror %s again", r.link.topic)
	r.source.mustLink(api.Request{Verb: api.Resume, Topics: []string{r.link.topic}})
	r.awaitMirror()
	return true
}

func (r *together) deleteLink() bool {
	r.say("delete the link")
	r.source.mustLink(api.Request{Verb: api.Delete})
	r.produceUpstream() // these records must not arrive
	r.link = linkModel{}
	return true
}

// followUpstream gives the model of the mirror topic what the link must copy.
func (r *together) followUpstream(t *topicModel) {
	from := r.upstream.logs[r.link.topic]
	for _, value := range from.values[len(t.values):] {
		r.addValue(t, value)
	}
	t.offset = from.offset
}

// checkLink compares the link and its source with the model. It also does what the cluster's status
// asks of an operator, so it comes before the comparison of the topics.
func (r *together) checkLink() {
	if r.upstream == nil {
		return
	}
	name, t := r.link.topic, r.topics[r.link.topic]
	if l := r.source.controller.View().Link("old"); (l == nil) != (name == "") || l != nil && l.Paused != r.link.inherited {
		r.t.Fatalf("the link is %+v, want %+v", l, r.link)
	}
	reported := func() error { return unless(len(r.source.problemsOfKind(admin.ProblemLink)) > 0, "it has no problem") }
	if r.link.inherited {
		r.eventually("the status names the paused link", reported)
		if r.link.cutAt == 0 {
			r.produceUpstream()
		}
		r.resumeLink()
	}
	switch {
	case name == "":
	case t == nil:
		r.source.untilLinkShows(name + " skipped -1 its mirror was deleted")
	case r.link.cutAt == 0:
		if r.upstream.blocked[name] { // a restore or a deletion has lost the cutover that set this block
			r.eventually("the status names the block", reported)
			plan := r.moveRequest(api.Cutover)
			plan.DryRun = true
			wantRefusal(r.t, second(r.source.tryLink(plan)), "is blocked at the source")
			r.upstream.setProps(name, map[string]string{"max.message.bytes": "1048588", "compression.type": "producer"})
			r.upstream.blocked[name] = false
		}
		r.followUpstream(t)
		r.source.untilLinkShows(name + " mirroring 0")
		r.wantProducersRefused()
	case len(r.upstream.logs[name].values) > r.link.cutAt: // a restore has lost a rollback
		r.eventually("the status names the growth upstream", reported)
		r.deleteLink()
	default:
		r.source.untilLinkShows(name + " cut-over")
	}
	wantRefusal(r.t, second(r.replica.tryLink(api.Request{Verb: api.List})), "runs no links")
	for name, t := range r.upstream.logs { // the order does not matter
		r.eventually("upstream matches the model", func() error { return r.compareLog(r.upstream.node, name, t) })
		if props := r.upstream.controller.View().Topic(t.id).Configs; (props["max.message.bytes"] == "78") != r.upstream.blocked[name] {
			r.t.Fatalf("upstream, %s has %v; want a block: %v", name, props, r.upstream.blocked[name])
		}
	}
	r.eventually("a restore point has the link", r.compareSavedLink)
}

// compareSavedLink is for the steps that change no log: node.point does not wait for those.
func (r *together) compareSavedLink() error {
	describe := func(v *cluster.View) string {
		text := fmt.Sprint(len(v.Links()), " links")
		for _, m := range v.Mirrors("old") {
			text += fmt.Sprintf(", %s %s", m.Name, m.State)
		}
		return text
	}
	r.source.flush()
	p, _ := r.source.point()
	m, err := manifest.ReadPastMetadata(r.t.Context(), r.source.bucket.Store(), r.source.bucket.Layout(), p.Metadata)
	if err != nil {
		return err
	}
	saved, err := cluster.DecodeView(m.Blob)
	r.must(err)
	return unless(describe(saved) == describe(r.source.controller.View()), "it has "+describe(saved))
}

package server

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"tidewater/internal/record"
	"tidewater/internal/testrace"
	"tidewater/transform/api"
)

// The steps of TestFeaturesTogether for transforms. An output topic has transaction markers between
// its records, so it is not among the model's topics, and no other step picks it.

// offsetScript writes the offset of each input record. It copies no value, because the values of a
// deleted topic must leave the bucket.
const offsetScript = `function transform(r) { return {key: "" + r.offset, value: "" + r.offset} }`

// A transform follows its input through each way of replacing the cluster, and stops when the input
// is replaced.
func TestTransformMeetsOtherFeatures(t *testing.T) {
	testrace.SkipSlow(t)
	r := newTogether(newMoveWorld(t), 1)
	r.topics["t"] = &topicModel{id: r.source.topic("t", 1, tiered()), tiered: true, offset: -1}
	for _, step := range []func() bool{r.deployTransform, r.interruptTransform, r.restoreAt, r.produce, r.remount} {
		if !step() {
			t.Fatal("a step found nothing to do")
		}
		r.remember()
	}
}

// transformModel is a transform, and the output topic of the same name.
type transformModel struct {
	// input is the zero id after the transform is deleted. Its output stays.
	input record.TopicID
	// The output has each input offset from first to end, exclusive, once and in order.
	first, end int
}

// deployTransform deploys a transform, at the start or at the end of its input.
func (r *together) deployTransform() bool {
	input, t := r.pick(func(t *topicModel) bool { return t.tiered && !t.compacted })
	if t == nil || len(r.transforms) >= 2 {
		return false
	}
	name, from := r.name("offsets"), oneOf(r, "earliest", "latest")
	r.say("deploy transform %s on %s, from %s", name, input, from)
	x := transformsAt(r.t, r.source, name)
	defer x.k.Close()
	x.deploy(offsetScript, from, api.Deployment{Input: input, Outputs: []string{name}})
	r.transforms[name] = transformModel{input: t.id, first: map[string]int{"earliest": t.start, "latest": len(t.values)}[from]}
	r.append(input, t)
	return true
}

// interruptTransform lets an operator act while a transform has input that it has not read.
func (r *together) interruptTransform() bool {
	for _, name := range slices.Sorted(maps.Keys(r.transforms)) {
		input, t := r.inputOf(name)
		if t == nil || !t.tiered || t.compacted {
			continue
		}
		r.say("pause transform %s, produce to %s, and resume it", name, input)
		x := transformsAt(r.t, r.source, name)
		x.do(api.Pause, "")
		r.append(input, t)
		x.do(api.Resume, "")
		x.k.Close()
		return r.disturb()
	}
	return false
}

// inputOf returns the input topic of a transform, or nil if that topic is gone.
func (r *together) inputOf(transform string) (string, *topicModel) {
	for name, t := range r.topics { // at most one has the id
		if t.id == r.transforms[transform].input {
			return name, t
		}
	}
	return "", nil
}

// checkTransforms waits until each transform has read its input, and compares the outputs on both
// clusters. A transform whose input is gone must stop; an operator then deletes it.
func (r *together) checkTransforms() {
	for _, name := range slices.Sorted(maps.Keys(r.transforms)) {
		m, x := r.transforms[name], transformsAt(r.t, r.source, name)
		switch _, input := r.inputOf(name); {
		case m.input == record.TopicID{}:
		case input == nil || len(input.values) < m.end: // a restore empties a topic that is not tiered
			x.untilStopped("")
			x.do(api.Delete, "")
			m.input = record.TopicID{}
		default:
			x.untilDone()
			m.end = len(input.values)
		}
		x.k.Close()
		r.transforms[name] = m
		r.eventually("the source has the output of "+name, func() error { return r.compareOutput(r.source, name) })
		r.eventually("the replica has the output of "+name, func() error {
			r.source.flush() // the last marker may have come after the previous flush
			return r.compareOutput(r.replica, name)
		})
	}
}

func (r *together) compareOutput(n *node, name string) error {
	source, there := r.source.controller.View().TopicByName(name), n.controller.View().TopicByName(name)
	if source == nil || there == nil || there.ID != source.ID {
		return fmt.Errorf("topic %s is %+v, and on the source %+v", name, there, source)
	}
	var got, want []string
	for _, output := range committedRecords(r.t, n, name, 0) {
		got = append(got, string(output.Value))
	}
	for offset := r.transforms[name].first; offset < r.transforms[name].end; offset++ {
		want = append(want, fmt.Sprint(offset))
	}
	return unless(slices.Equal(got, want), fmt.Sprintf("it has %v, want %v", got, want))
}

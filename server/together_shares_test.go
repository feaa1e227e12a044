package server

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/kafkaconfig"
	"tidewater/internal/topicconfig"
)

// The steps of TestFeaturesTogether for the share group "workers", which rejects all records. Its
// dead-letter topic may have a letter twice, so it is not among the model's topics.

const workersLetters = "dlq.workers"

// rejectRecords lets the group reject the records of a topic that it has not seen. Half of the time
// their letters cannot be written until an operator has acted.
func (r *together) rejectRecords() bool {
	name, t := r.pick(func(t *topicModel) bool { return t.tiered && !t.compacted && len(t.values) < largeRecords })
	if t == nil {
		return false
	}
	wait := oneOf(r, true, false)
	r.say("reject the records of %s; their letters wait: %v", name, wait)
	if r.shareLetters == nil {
		r.shareLetters = map[string]bool{}
		r.source.topic(workersLetters, 1, takesLetters("remote.storage.enable", "true"))
		r.must(setWorkers(r.t.Context(), r.source.client,
			kafkaconfig.DeadLetterTopic, workersLetters, kafkaconfig.DeadLetterCopy, "true", "share.auto.offset.reset", "earliest"))
	}
	r.share(t) // the letters have its values
	if wait {
		r.source.setProps(workersLetters, map[string]string{topicconfig.TakesDeadLetters: "false"})
		r.reject(name, t)
		r.source.flush()
		r.disturb()
		r.source.setProps(workersLetters, map[string]string{topicconfig.TakesDeadLetters: r.yes()})
	}
	// A new leader writes the waiting letters when a member fetches.
	r.reject(name, t)
	r.checkShareLetters()
	return true
}

// reject produces some records, and rejects up to the end. The group must get exactly those records
// that it has not rejected before.
func (r *together) reject(name string, t *topicModel) {
	r.append(name, t)
	k, _ := openClient(r.t, r.source.KafkaAddr(), kgo.ConsumeTopics(name), kgo.ShareGroup("workers"), kgo.FetchMaxWait(100*time.Millisecond))
	defer k.Close()
	ctx, stop := context.WithTimeout(r.t.Context(), togetherPatience())
	defer stop()
	for next := max(r.rejected[t.id], t.start); next < len(t.values); {
		if ctx.Err() != nil {
			r.t.Fatalf("the share group does not get offset %d of %s", next, name)
		}
		for got := range k.PollFetches(ctx).RecordsAll() {
			if int(got.Offset) != next {
				r.t.Fatalf("the share group gets offset %d of %s, want %d", got.Offset, name, next)
			}
			got.Ack(kgo.AckReject)
			r.shareLetters[fmt.Sprint(name, " ", next, " ", t.values[next])] = true
			next++
		}
	}
	r.must(k.FlushAcks(ctx))
	r.rejected[t.id] = len(t.values)
}

// checkShareLetters compares the dead-letter topic on both clusters with the model.
func (r *together) checkShareLetters() {
	if r.shareLetters == nil {
		return
	}
	r.eventually("the source has the share group's letters", func() error { return r.compareShareLetters(r.source) })
	r.source.flush()
	r.eventually("the replica has the share group's letters", func() error { return r.compareShareLetters(r.replica) })
}

func (r *together) compareShareLetters(n *node) error {
	source, there := r.source.controller.View().TopicByName(workersLetters), n.controller.View().TopicByName(workersLetters)
	if source == nil || there == nil || there.ID != source.ID {
		return fmt.Errorf("the dead-letter topic is %+v, and on the source %+v", there, source)
	}
	got := map[string]bool{}
	for _, letter := range committedRecords(r.t, n, workersLetters, 0) {
		headers := map[string]string{}
		for _, h := range letter.Headers {
			headers[h.Key] = string(h.Value)
		}
		// Retention may remove a record before its letter is repeated.
		if headers["tidewater.dlq.omitted"] == "" {
			got[headers["__dlq.errors.topic"]+" "+headers["__dlq.errors.offset"]+" "+string(letter.Value)] = true
		}
	}
	return unless(maps.Equal(got, r.shareLetters),
		fmt.Sprintf("it has %q, want %q", slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(r.shareLetters))))
}

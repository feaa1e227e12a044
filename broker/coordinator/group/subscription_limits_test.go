package group

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestTopicsOfAGroupAreLimited(t *testing.T) {
	w := newWorld(t)
	for _, step := range []struct {
		member, prefix string
		want           int16
	}{{"a", "x", 0}, {"a", "y", 0}, {"b", "z", kerr.GroupMaxSizeReached.Code}, {"b", "y", 0}} {
		beat := firstBeat(step.member, nil)
		for i := range groupTopicsMax / 2 {
			beat.SubscribedTopicNames = append(beat.SubscribedTopicNames, fmt.Sprint(step.prefix, i))
		}
		shared := &kmsg.ShareGroupHeartbeatRequest{GroupID: "s", MemberID: step.member, SubscribedTopicNames: beat.SubscribedTopicNames}
		for _, req := range []kmsg.Request{beat, shared} {
			if _, got, why := assignedBy(w.answerTo(req)); got != step.want {
				t.Errorf("%T, %v: code %d %s", req, step, got, why)
			}
		}
	}
}

func TestMatchedTopicsCountForEachMember(t *testing.T) {
	s, all := newConsumers(), ".*"
	for i := range subscriptionsMax / 1000 {
		s.add(&consumer{id: fmt.Sprint(i), regex: all})
	}
	s.patterns[all].topics = make([]string, 1000)
	if s.checkSubscription(Client{}, "new", nil, nil, &all) == nil || s.checkSubscription(Client{}, "0", nil, nil, &all) != nil {
		t.Error("a full group must refuse new members, and only those")
	}
}

func TestSlowMatchEndsEarly(t *testing.T) {
	now, topics := time.UnixMilli(0), &fakeTopics{}
	for i := range 100 {
		topics.set(fmt.Sprint(i), 1)
	}
	c := &Coordinator{cfg: Config{Topics: topics, Now: func() time.Time {
		now = now.Add(time.Second)
		return now
	}}}
	if found := c.match(Client{}, ".*"); !errors.Is(found.err, errSlowMatch) || len(found.topics)+len(found.skipped) != 100 {
		t.Errorf("got %+v", found)
	}
}

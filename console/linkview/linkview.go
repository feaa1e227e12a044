// Package linkview sums up and orders the answer of `link describe` for the console's pages. It
// keeps no state.
package linkview

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"tidewater/broker/cluster"
	"tidewater/link/api"
)

// Row is a link or a topic in a list.
type Row struct {
	Name, State, Step, Cause string
	Tone                     string // a class of style.css
	// Lag is in offsets. Both are negative if they are not known, or if there is nothing to follow.
	Lag  int64
	Left time.Duration
}

// Link is a link with the sum of its topics' lags, and the longest time left.
type Link struct {
	Row
	Spec  api.Spec
	Notes []string
	// States counts the topics by state.
	States map[string]int
	topics []Row
}

// tones are in the order of urgency.
var tones = []string{"bad", "warn", "accent", "ok"}

func toneOf(t api.Topic) string {
	switch state := cluster.MirrorState(t.State); {
	case state == cluster.MirrorStopped, state == cluster.MirrorCutOver && t.Cause != "":
		return "bad"
	case state == cluster.MirrorPaused, t.Cause != "":
		return "warn"
	case t.Step != "":
		return "accent"
	}
	return "ok"
}

// Of sums up a link. It gets the state of its most urgent topic.
func Of(in api.Link) Link {
	l := Link{Row: Row{Name: in.Name, State: "no topics", Tone: "warn"}, Spec: in.Spec, Notes: in.Notes, States: map[string]int{}}
	for _, t := range in.Topics {
		l.States[t.State]++
		l.topics = append(l.topics, Row{t.Name, t.State, t.Step, t.Cause, toneOf(t), t.Lag, time.Duration(t.SecondsLeft) * time.Second})
	}
	slices.SortStableFunc(l.topics, func(a, b Row) int {
		return cmp.Or(slices.Index(tones, a.Tone)-slices.Index(tones, b.Tone), cmp.Compare(b.Lag, a.Lag))
	})
	l.Lag, l.Left = total(l.topics)
	if len(l.topics) > 0 {
		first := l.topics[0]
		l.State, l.Tone = first.State, first.Tone
		if l.States[first.State] < len(l.topics) {
			l.State = "partly " + l.State
		}
		if first.Cause != "" {
			l.Cause = first.Name + ": " + first.Cause
		}
	} else if len(in.States) > 0 { // an answer to List
		l.State, l.States = "not known", in.States
	}
	if in.Paused {
		l.State = string(cluster.MirrorPaused)
	}
	if l.Tone != "bad" && (in.Paused || len(in.Notes) > 0) {
		l.Tone = "warn"
	}
	return l
}

// total returns the lag and the time left of the topics that follow the source. People act on a lag
// of 0, so one unknown number makes the total unknown.
func total(topics []Row) (lag int64, left time.Duration) {
	following, estimated := false, true
	for _, t := range topics {
		switch cluster.MirrorState(t.State) {
		case api.Skipped, cluster.MirrorStopped, cluster.MirrorCutOver, cluster.MirrorRollingBack:
			continue
		}
		if t.Lag < 0 || t.Lag > math.MaxInt64-lag {
			return -1, -1
		}
		lag, left = lag+t.Lag, max(left, t.Left)
		following, estimated = true, estimated && t.Left >= 0
	}
	switch {
	case !following:
		return -1, -1
	case !estimated:
		return lag, -1
	}
	return lag, left
}

// Find returns the topics that have a text in their name, and a state unless that is empty. Those
// with trouble come first, and then those with the most lag.
func (l Link) Find(text, state string) []Row {
	return slices.DeleteFunc(slices.Clone(l.topics), func(t Row) bool {
		return !strings.Contains(t.Name, strings.TrimSpace(text)) || state != "" && t.State != state
	})
}

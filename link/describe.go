package link

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/link/api"
)

// describePatience is how long describe waits for the source. The states need no source.
const describePatience = 5 * time.Second

// shownState returns the state of a mirror, with the pause of its link.
func shownState(l *cluster.Link, m *cluster.Mirror) cluster.MirrorState {
	if l.Paused && m.State == cluster.Mirroring {
		return cluster.MirrorPaused
	}
	return m.State
}

// summary describes a link without its topics.
func summary(v *cluster.View, l *cluster.Link) api.Link {
	out := api.Link{Name: l.Name, Revision: l.Revision, Spec: specOf(l), SourceCluster: l.SourceCluster, Paused: l.Paused, States: map[string]int{}}
	for _, m := range v.Mirrors(l.Name) {
		out.States[string(shownState(l, m))]++
	}
	if l.Cause != "" {
		out.Notes = []string{l.Cause}
	}
	return out
}

func (s *Service) list(context.Context, *cluster.Link, api.Request) (resp api.Response, _ error) {
	v := s.cfg.Controller.View()
	for _, l := range v.Links() {
		resp.Links = append(resp.Links, summary(v, l))
	}
	return resp, nil
}

func (s *Service) describe(ctx context.Context, l *cluster.Link, _ api.Request) (api.Response, error) {
	w := s.worker(l.Name)
	notes, failures := w.report(time.Now())
	// People and scripts act on a lag of 0, so it must not be some seconds old.
	var lags map[string]topicLag
	if !l.Paused {
		ctx, cancel := context.WithTimeout(ctx, describePatience)
		defer cancel()
		var err error
		if lags, err = s.freshLags(ctx, l); err != nil && len(failures) == 0 {
			failures = []string{printable("failed to measure the lag: " + err.Error())}
		}
	}
	v, faults := s.cfg.Controller.View(), w.topics.lastFaults()
	out := summary(v, l)
	out.Notes = slices.Concat(out.Notes, failures, notes)
	for _, m := range v.Mirrors(l.Name) {
		lag, known := lags[m.Name]
		if !known {
			lag.offsets = -1
		}
		step, cause := s.moveOf(m)
		out.Topics = append(out.Topics, api.Topic{Name: m.Name, Step: step, State: string(shownState(l, m)), Partitions: len(v.Topic(m.Topic).Partitions),
			Cause: printable(cmp.Or(cause, faults[m.Name], lag.waits)), Lag: lag.offsets, SecondsLeft: lag.secondsLeft(), Bytes: -1})
	}
	skipped := func(name, cause string) {
		if mirrorOf(v, l, name) == nil {
			out.Topics = append(out.Topics, api.Topic{Name: name, State: api.Skipped, Cause: cause, Lag: -1, SecondsLeft: -1, Bytes: -1})
		}
	}
	for name, cause := range faults {
		skipped(name, cause)
	}
	for _, name := range l.Deleted {
		skipped(name, fmt.Sprintf("its mirror was deleted: 'tidewater link resume %s %s' copies it again", l.Name, name))
	}
	slices.SortFunc(out.Topics, func(a, b api.Topic) int { return cmp.Compare(a.Name, b.Name) })
	return api.Response{Links: []api.Link{out}}, nil
}

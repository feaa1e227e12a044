package link

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/link/api"
	"tidewater/link/source"
)

// withSource calls use with a client that reads the source, if that is still the link's cluster.
func (s *Service) withSource(ctx context.Context, l *cluster.Link, use func(*source.Client) error) error {
	from, err := source.Open(s.sourceConfig(l))
	if err != nil {
		return err
	}
	defer from.Close()
	if err := checkCluster(ctx, l, from); err != nil {
		return err
	}
	return use(from)
}

func (s *Service) alter(ctx context.Context, old *cluster.Link, r api.Request) (none api.Response, _ error) {
	l, err := s.withSpec(ctx, *old, r.Spec)
	switch {
	case err != nil:
	case r.Revision != old.Revision:
		err = cluster.ErrLinkChanged
	case old.KeepsHistory() && !l.KeepsHistory():
		err = errors.New("without --tiered or --table, the topics would lose all records that the source no longer has: lower their retention.ms instead")
	case !slices.Equal(l.Source, old.Source) || l.Keys != old.Keys:
		// All other changes must work without the source.
		err = s.withSource(ctx, l, func(*source.Client) error { return nil })
	}
	if err == nil && l.Registry != old.Registry {
		err = s.checkSchemas(ctx, l)
	}
	if err != nil {
		return none, err
	}
	return none, s.cfg.Controller.SetLink(ctx, *l)
}

// settledMirrors is mirrorsNamed, and fails if one of them is in a cutover or a rollback.
func settledMirrors(v *cluster.View, l *cluster.Link, names []string) ([]*cluster.Mirror, error) {
	mirrors, err := mirrorsNamed(v, l, names)
	for _, m := range mirrors {
		if err := m.CheckNotSwitching(); err != nil {
			return nil, err
		}
	}
	return mirrors, err
}

// withState returns copies of the mirrors that are in one of the states from, in the state to.
func withState(mirrors []*cluster.Mirror, to cluster.MirrorState, from ...cluster.MirrorState) (changed []cluster.Mirror) {
	for _, old := range mirrors {
		if m := *old; slices.Contains(from, m.State) {
			m.State, m.Cause = to, ""
			changed = append(changed, m)
		}
	}
	return changed
}

// pause pauses the named topics, or else the link.
func (s *Service) pause(ctx context.Context, l *cluster.Link, r api.Request) (none api.Response, _ error) {
	mirrors, err := settledMirrors(s.cfg.Controller.View(), l, r.Topics)
	if err != nil {
		return none, err
	}
	if len(r.Topics) > 0 {
		if i := slices.IndexFunc(mirrors, func(m *cluster.Mirror) bool { return m.State == cluster.MirrorCutOver }); i >= 0 {
			return none, fmt.Errorf("topic %s is cut over, and a pause does not stop its producers: leave it out", mirrors[i].Name)
		}
		return none, s.pauseMirrors(ctx, mirrors)
	}
	paused := *l
	paused.Paused = true
	return none, s.cfg.Controller.SetLink(ctx, paused)
}

// pauseMirrors returns when no broker appends the source's records to these topics.
func (s *Service) pauseMirrors(ctx context.Context, mirrors []*cluster.Mirror) error {
	if err := s.cfg.Controller.SetMirrors(ctx, withState(mirrors, cluster.MirrorPaused, cluster.Mirroring)...); err != nil {
		return err
	}
	if err := s.fence(ctx, mirrors); err != nil {
		return fmt.Errorf("pause the topics: %w", err)
	}
	return nil
}

// resume resumes the named topics, or else the link with all its topics. A name may be that of a
// deleted mirror topic, which the link then creates again.
func (s *Service) resume(ctx context.Context, l *cluster.Link, r api.Request) (none api.Response, err error) {
	if l.Paused && len(r.Topics) > 0 {
		return none, fmt.Errorf("the whole link is paused: run 'tidewater link resume %s' first", l.Name)
	}
	v := s.cfg.Controller.View()
	var mirrors []*cluster.Mirror
	if existing := without(r.Topics, l.Deleted); len(existing) > 0 || len(r.Topics) == 0 {
		if mirrors, err = mirrorsNamed(v, l, existing); err != nil {
			return none, err
		}
	}
	resumed := withState(mirrors, cluster.Mirroring, cluster.MirrorPaused, cluster.MirrorStopped)
	if r.AcceptGap && len(resumed) > 0 {
		if err := s.withSource(ctx, l, func(from *source.Client) error { return acceptGaps(ctx, v, l, from, resumed) }); err != nil {
			return none, err
		}
	}
	if err := s.cfg.Controller.SetMirrors(ctx, resumed...); err != nil {
		return none, err
	}
	next := *l
	next.Paused, next.Cause, next.Deleted = false, "", without(l.Deleted, r.Topics)
	if !l.Paused && len(next.Deleted) == len(l.Deleted) {
		return none, nil
	}
	return none, s.cfg.Controller.SetLink(ctx, next)
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

// acceptGaps lets mirrors skip what is missing below the source's present ends. Its log starts
// would not do: retention can move them again before the next fetch.
func acceptGaps(ctx context.Context, v *cluster.View, l *cluster.Link, from *source.Client, mirrors []cluster.Mirror) error {
	var names []string
	for _, m := range mirrors {
		names = append(names, m.Name)
	}
	ends, err := sourceOffsets(ctx, l, from, names, from.Admin.ListEndOffsets)
	if err != nil {
		return fmt.Errorf("read the ends of the source's topics: %w", err)
	}
	for i := range mirrors {
		m := &mirrors[i]
		m.GapsBelow, m.GapAcceptedMs = nil, time.Now().UnixMilli()
		for p := range v.Topic(m.Topic).Partitions {
			end, _ := ends.Lookup(m.Name, int32(p)) // without its end, the partition stops again
			m.GapsBelow = append(m.GapsBelow, record.Offset(max(end.Offset, 0)))
		}
	}
	return nil
}

// delete deletes a link. Its topics then accept producers, so the copying must have ended before.
func (s *Service) delete(ctx context.Context, l *cluster.Link, _ api.Request) (none api.Response, _ error) {
	v := s.cfg.Controller.View()
	mirrors, err := settledMirrors(v, l, nil)
	if err != nil {
		return none, err
	}
	if err := s.pauseMirrors(ctx, mirrors); err != nil {
		return none, err
	}
	gone := api.Link{Name: l.Name}
	for _, m := range mirrors {
		if m.Block != nil {
			gone.Notes = append(gone.Notes, blockNote(l, m))
		}
	}
	if err := s.cfg.Controller.DeleteLink(ctx, l); err != nil {
		return none, err
	}
	_ = s.fence(ctx, mirrors) // only so that no leader refuses a producer after the answer
	return api.Response{Links: []api.Link{gone}}, nil
}

// blockNote says how to lift the block of a topic without its mirror. It is empty without a block.
func blockNote(l *cluster.Link, m *cluster.Mirror) string {
	if m.Block == nil {
		return ""
	}
	return printable(m.Name + " stays blocked at the source. To undo that by hand:" + byHand(l, m.Name, m.Block.Before))
}

// logForgottenBlocks logs the blocks whose mirrors were deleted between two views, because nothing
// else has the source's old properties. Each such deletion changes the link.
func (s *Service) logForgottenBlocks(old, now *cluster.View) {
	for _, l := range old.Links() {
		if now.Link(l.Name) == l {
			continue
		}
		for _, m := range old.Mirrors(l.Name) {
			if m.Block != nil && now.Mirror(m.Topic) == nil {
				s.cfg.Log.Warn("deleted mirror leaves its source blocked", "link", l.Name, "topic", m.Name, "remedy", blockNote(l, m))
			}
		}
	}
}

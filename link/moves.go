package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/cluster"
	"tidewater/broker/loopback"
	"tidewater/internal/guard"
	"tidewater/internal/loop"
	"tidewater/link/move"
	"tidewater/link/side"
	"tidewater/link/source"
)

// A move that waits looks again after a tenth of the time that it has waited, within these bounds.
const movePauseMin, movePauseMax = 50 * time.Millisecond, time.Second

// mover runs the machine of one cutover or rollback. It is no job of the link's worker, because
// --force must work while the link is paused.
type mover struct {
	link    *cluster.Link
	cancel  context.CancelFunc
	running sync.WaitGroup
	waits   atomic.Pointer[string] // for what; nil while it works
}

// keepMovers stops and starts movers until they are those of the stored moves, or none.
func (s *Service) keepMovers(ctx context.Context, leads bool) {
	v, wanted := s.cfg.Controller.View(), map[uint64]*cluster.Link{}
	for _, l := range v.Links() {
		if !leads {
			break
		}
		for _, m := range v.Mirrors(l.Name) {
			if m.Switch != nil && (!l.Paused || m.Switch.Force) {
				wanted[m.Switch.ID] = l
			}
		}
	}
	next := map[uint64]*mover{}
	for id, m := range s.movers {
		if wanted[id] == m.link {
			next[id] = m
		} else {
			m.cancel()
			m.running.Wait()
		}
	}
	for id, l := range wanted {
		if next[id] == nil {
			ctx, cancel := context.WithCancel(ctx)
			m := &mover{link: l, cancel: cancel}
			m.running.Go(func() { s.runMove(ctx, id, m) })
			next[id] = m
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.movers = next
}

// runMove steps a move until it ends.
func (s *Service) runMove(ctx context.Context, id uint64, m *mover) {
	host := &moveHost{s: s, ctx: ctx, link: m.link}
	defer host.close()
	var machine *move.Machine
	for worked := time.Now(); ctx.Err() == nil; {
		mirrors := slices.DeleteFunc(s.cfg.Controller.View().Mirrors(m.link.Name), func(m *cluster.Mirror) bool { return m.Switch == nil || m.Switch.ID != id })
		if len(mirrors) == 0 {
			return
		}
		err := guard.Call(func() error {
			if !s.leads() {
				return move.ErrReplaced
			}
			if machine == nil {
				forced := mirrors[0].Switch.Force // it must work without the source's keys
				env, err := host.open(!forced)
				if err != nil && (!forced || env.Local == nil) {
					return err
				}
				machine = &move.Machine{Env: env}
			}
			return machine.Step(mirrors)
		})
		if errors.Is(err, move.ErrReplaced) {
			machine = nil
		}
		if err == nil {
			m.waits.Store(nil)
			worked = time.Now()
			continue
		}
		m.waits.Store(new(err.Error()))
		_ = loop.Sleep(ctx, min(max(time.Since(worked)/10, movePauseMin), movePauseMax)) // the loop checks ctx
	}
}

// moveOf returns the step of a mirror's move, if any, and all that a person should know of it.
func (s *Service) moveOf(m *cluster.Mirror) (step, cause string) {
	causes := []string{m.Undone, m.Cause}
	if m.Switch != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		if mover := s.movers[m.Switch.ID]; mover != nil {
			causes = append(causes, loopback.Text(mover.waits.Load()))
		} else if l := s.cfg.Controller.View().Link(m.Link); l != nil && l.Paused && m.Block != nil {
			causes = append(causes, "the source may be blocked, and the move does not run while the link is paused")
		}
		step = string(m.Switch.Step)
	}
	return step, printable(strings.Join(without(causes, []string{""}), "; "))
}

// watchCutOver is the job that reports a source that has grown after a cutover, or has lost its
// block. It does not set the block again: an operator may have lifted it on purpose.
func (s *Service) watchCutOver(ctx context.Context, l *cluster.Link, from *source.Client) (notes []string, _ error) {
	mirrors := slices.DeleteFunc(s.cfg.Controller.View().Mirrors(l.Name), func(m *cluster.Mirror) bool { return m.State != cluster.MirrorCutOver })
	if len(mirrors) == 0 {
		return nil, nil
	}
	there := side.New(ctx, "the source", from.Client, l.SourceCluster)
	topics, err := there.Topics(move.Names(mirrors))
	if err != nil {
		return nil, err
	}
	properties, propertiesErr := there.BlockProperties(move.Names(mirrors))
	var changed []cluster.Mirror
	for _, old := range mirrors {
		switch m, t := *old, topics[old.Name]; {
		case errors.Is(t.Err, kerr.UnknownTopicOrPartition): // deleting it is the end of a migration
		case t.Err != nil || properties[m.Name] == nil:
			err = fmt.Errorf("topic %s: %w", m.Name, cmp.Or(t.Err, propertiesErr))
		default:
			if m.Cause = move.Alarm(old, t, properties[m.Name]); m.Cause != old.Cause {
				changed = append(changed, m)
			}
		}
	}
	return nil, errors.Join(err, s.cfg.Controller.SetMirrors(ctx, changed...))
}

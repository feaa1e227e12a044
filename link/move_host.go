package link

import (
	"context"
	"errors"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/guard"
	"tidewater/internal/limit/fair"
	"tidewater/link/move"
	"tidewater/link/side"
	"tidewater/link/source"
	"tidewater/schema/serde"
	"tidewater/security/auth"
)

// hostTimeout limits a call of a moveHost, so that a move notices its deadline.
const hostTimeout = 20 * time.Second

// moveHost implements move.Host for one link, until ctx ends.
type moveHost struct {
	s    *Service
	ctx  context.Context
	link *cluster.Link

	from    *source.Client
	there   *side.Client
	closers []func()
}

// open connects to both sides. If only the source fails, it also returns the rest of the Env. Call
// close, also after an error.
func (h *moveHost) open(writes bool) (move.Env, error) {
	h.close()
	local, closeLocal, err := h.s.cfg.Kafka.LinkReader(h.ctx)
	if err != nil {
		return move.Env{}, err
	}
	h.closers = append(h.closers, closeLocal)
	env := move.Env{Local: side.New(h.ctx, "this cluster", local, ""), Host: h, Now: time.Now, Each: h.each}
	cfg := h.s.sourceConfig(h.link)
	cfg.Writes = writes
	if h.from, err = source.Open(cfg); err != nil {
		return env, err
	}
	h.closers = append(h.closers, h.from.Close)
	h.there = side.New(h.ctx, "the source", h.from.Client, h.link.SourceCluster)
	env.Source = h.there
	return env, nil
}

func (h *moveHost) close() {
	for _, closeOne := range h.closers {
		closeOne()
	}
	h.closers = nil
}

// read runs work on one partition's records, when the pool of links has room for its buffers.
func (h *moveHost) read(work func() error) error {
	const usualBytes = 4 << 20 // a response and a decompressed batch of each side
	ctx, cancel := context.WithTimeout(h.ctx, hostTimeout)
	defer cancel()
	held := h.s.fetcher.Memory().Reserve(ctx, fair.Client{User: string(auth.LinkReader)}, usualBytes)
	if held == nil {
		return errors.New("the memory for links is in use: try again, or raise the setting memory")
	}
	defer held.Release()
	return guard.Call(work)
}

func (h *moveHost) each(n int, do func(int) error) error {
	errs := make([]error, n)
	var running sync.WaitGroup
	for i := range n {
		running.Go(func() { errs[i] = h.read(func() error { return do(i) }) })
	}
	running.Wait()
	return errors.Join(errs...)
}

// Store also logs each new step.
func (h *moveHost) Store(mirrors []cluster.Mirror) error {
	ctx, cancel := context.WithTimeout(h.ctx, hostTimeout)
	defer cancel()
	m, old := mirrors[0], h.s.cfg.Controller.View().Mirror(mirrors[0].Topic)
	if err := h.s.cfg.Controller.SetMirrors(ctx, mirrors...); err != nil {
		return err
	}
	log := h.s.cfg.Log.With("link", m.Link, "topic", m.Name, "topics", len(mirrors), "state", m.State)
	if m.Undone != "" {
		log = log.With("cause", printable(m.Undone))
	}
	if m.Switch == nil {
		log.Info("link move ended")
	} else if old == nil || old.Switch == nil || old.Switch.Step != m.Switch.Step {
		log.Info("link move reached a step", "step", m.Switch.Step)
	}
	return nil
}

func (h *moveHost) Fence(mirrors []*cluster.Mirror) error {
	ctx, cancel := context.WithTimeout(h.ctx, hostTimeout)
	defer cancel()
	return h.s.fence(ctx, mirrors)
}

func (h *moveHost) SaveToBucket() error {
	ctx, cancel := context.WithTimeout(h.ctx, hostTimeout)
	defer cancel()
	if save := h.s.cfg.SaveMetadata; save != nil && !save(ctx) {
		return errors.New("the bucket does not have the new state yet")
	}
	return nil
}

func (h *moveHost) CopyRest() error {
	ctx, cancel := context.WithTimeout(h.ctx, hostTimeout)
	defer cancel()
	_, groupsErr := h.s.copyGroups(ctx, h.link, h.from)
	_, schemasErr := h.s.copySchemas(ctx, h.link, h.from)
	_, aclsErr := h.s.copyACLs(ctx, h.link, h.from) // a topic's ACLs do not follow after its cutover
	return errors.Join(groupsErr, schemasErr, aclsErr)
}

// MissingSchemas finds none for a link without a registry, and its plan says so.
func (h *moveHost) MissingSchemas() (map[serde.Ref]bool, error) {
	if h.link.Registry == "" {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(h.ctx, hostTimeout)
	defer cancel()
	registry, err := source.OpenRegistry(h.s.sourceConfig(h.link))
	if err != nil {
		return nil, err
	}
	defer registry.Close()
	theirs, theirErr := registry.Versions(ctx)
	ours, ourErr := h.s.cfg.Schemas.Inventory(ctx)
	known, missing := map[int]bool{}, map[serde.Ref]bool{}
	for _, v := range theirs {
		known[v.ID] = true
	}
	for i, id := range ours.IDs {
		if !known[id] {
			missing[serde.Ref{ID: int32(id)}], missing[serde.Ref{GUID: ours.GUIDs[i], ByGUID: true}] = true, true
		}
	}
	return missing, errors.Join(theirErr, ourErr, h.s.checkSchemas(ctx, h.link)) // equal ids must mean equal schemas
}

package group

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator"
	"tidewater/security/auth"
)

// A cluster link copies the offsets that groups have at its source (package link/groups). A copy is
// an ordinary offset with a mark in its record, so the mark survives loads, renewals and restores.
// The link replaces only copies, also backwards. A client's commit has no mark, and stays.

// copiedTag is the empty tagged field of an offset's value that marks a copy.
const copiedTag = originTag + 1

// Place is a partition that a group reads.
type Place struct {
	Group, Topic string
	Partition    int32
}

// CopyResult is the result of Copy for one group.
type CopyResult struct {
	// Local is set if a client's commit has stayed, and Behind if it is below the offered offset.
	Local, Behind bool
	// Err is a Kafka error. Some of the offsets may be stored anyway.
	Err error
}

// Copy stores the offsets of groups as copies, where they have changed and no client has committed.
// owner is charged for their memory. The error is that of the context.
func (c *Coordinator) Copy(ctx context.Context, owner string, offsets map[string][]Commit) (map[string]CopyResult, error) {
	results, writes := map[string]CopyResult{}, copyWrites{who: Client{User: owner}}
	for _, id := range slices.Sorted(maps.Keys(offsets)) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		c.With(id, func(k *core) { results[id] = k.copyOffsets(c.cfg.Now(), id, offsets[id], &writes) })
	}
	err := writes.wait(ctx, func(id string, err error) { results[id] = CopyResult{Err: err} })
	return results, err
}

func (c *core) copyOffsets(now time.Time, id string, offsets []Commit, writes *copyWrites) (r CopyResult) {
	g := c.groups[id]
	if r.Err = c.refusesCopies(id); r.Err != nil {
		return r
	}
	if g == nil && !c.memoryBudget.admits(writes.who.payer(), groupBytes) {
		return CopyResult{Err: kerr.GroupMaxSizeReached}
	}
	g = c.groupOf(id, writes.who.payer(), now)
	g.copiesConfirmed = now
	var changed []commitOffset
	var added int64
	var full error // no other error may hide this one
	for _, o := range offsets {
		p := topicPartition{o.Topic, o.Partition}
		here, has := g.offsets[p]
		// The source's leader epochs mean nothing here, and would make a consumer rewind.
		theirs := offset{offset: o.Offset, epoch: -1, metadata: o.Metadata, committed: now.UnixMilli(), expires: -1, copied: true}
		if len(theirs.metadata) > c.cfg.MetadataBytesMax {
			theirs.metadata, r.Err = "", cmp.Or[error](r.Err, kerr.OffsetMetadataTooLarge) // the position matters more
		}
		switch topic, _ := c.cfg.topicID(p.topic); {
		case topic != o.TopicID: // the mirror topic was just deleted
		case has && !here.copied:
			r.Local, r.Behind = true, r.Behind || here.offset < o.Offset
		case has && here.offset == theirs.offset && here.metadata == theirs.metadata:
		case g.committing[p] > 0 || g.unstable[p] > 0: // the copy could replace a client's commit
			r.Err = kerr.UnstableOffsetCommit
		case !c.mayKeep(writes.who, id, g, p, theirs, added):
			full = kerr.GroupMaxSizeReached
		default:
			changed, added = append(changed, commitOffset{p, theirs}), added+g.growth(id, p, theirs)
		}
	}
	r.Err = cmp.Or(full, r.Err)
	writes.start(c, g, now, changed)
	if len(changed) == 0 {
		c.dropUnused(g)
	}
	return r
}

// refusesCopies returns why a group cannot get copies now, as a Kafka error.
func (c *core) refusesCopies(id string) error {
	switch code, g := c.blocked(id), c.groups[id]; {
	case code != 0 || g == nil:
		return kerr.ErrorForCode(code)
	case g.restoredAbove() || g.state == dead:
		return kerr.CoordinatorLoadInProgress
	case g.shares() != nil:
		return kerr.InconsistentGroupProtocol
	}
	return nil
}

// OwnCommits returns, by group, the offsets in some topics that are no copies. partitions are those
// of __consumer_offsets. It fails while a transaction may still change one of the offsets.
func (c *Coordinator) OwnCommits(partitions []int32, topics map[string]bool) (map[string][]Commit, error) {
	found := map[string][]Commit{}
	for _, partition := range partitions {
		err := error(kerr.NotCoordinator)
		c.WithPartition(partition, func(k *core) {
			if !k.loading && !k.dropped {
				err = k.addOwnCommits(found, topics)
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

func (c *core) addOwnCommits(found map[string][]Commit, topics map[string]bool) error {
	for id, g := range c.groups {
		if auth.OfTransform(auth.Group, id) {
			continue
		}
		for p, open := range g.unstable {
			if open > 0 && topics[p.topic] {
				return fmt.Errorf("group %s has offsets of topic %s in an open transaction", id, p.topic)
			}
		}
		for _, p := range slices.SortedFunc(maps.Keys(g.offsets), topicPartition.compare) {
			if o := g.offsets[p]; topics[p.topic] && !o.copied {
				found[id] = append(found[id], Commit{Topic: p.topic, Partition: p.partition, Offset: c.cfg.withinLog(p, o).offset, Metadata: o.metadata})
			}
		}
	}
	return nil
}

// MarkCopied turns the commits in some topics into copies, in one partition of __consumer_offsets.
// A rollback calls it when the groups have moved back to the source. After an error, call it again.
func (c *Coordinator) MarkCopied(ctx context.Context, owner string, partition int32, topics map[string]bool) error {
	failure, writes := error(kerr.NotCoordinator), copyWrites{who: Client{User: owner}}
	c.WithPartition(partition, func(k *core) {
		if k.loading || k.dropped {
			return
		}
		failure = nil
		for _, id := range slices.Sorted(maps.Keys(k.groups)) {
			g := k.groups[id]
			var marked []commitOffset
			for _, p := range g.places() {
				switch o := g.offsets[p]; {
				case !topics[p.topic] || o.copied || auth.OfTransform(auth.Group, id):
				case g.committing[p] > 0 || g.unstable[p] > 0: // a consumer still runs here
				case o.past:
					failure = kerr.CoordinatorLoadInProgress
				default:
					o.copied, o.expires = true, -1
					marked = append(marked, commitOffset{p, o})
				}
			}
			writes.start(k, g, c.cfg.Now(), marked)
		}
	})
	if err := writes.wait(ctx, func(_ string, err error) { failure = err }); err != nil {
		return err
	}
	return failure
}

// copyWrites are the writes of many groups, which are on their way together.
type copyWrites struct {
	who Client

	mu       sync.Mutex
	open     int
	failures []copyFailure
	finished func([]copyFailure) // set by wait, when all writes have started
}

type copyFailure struct {
	group string
	code  int16
}

func (w *copyWrites) start(c *core, g *group, now time.Time, offsets []commitOffset) {
	for len(offsets) > 0 {
		some, _ := firstBatch(offsets, func(o commitOffset) int { return offsetRecordBytes(g.id, o.topicPartition, o.offset.metadata) })
		offsets = offsets[len(some):]
		w.update(func() { w.open++ })
		g.writeOffsets(c, now, w.who.payer(), some, func(code int16) {
			w.update(func() {
				if w.open--; code != 0 {
					w.failures = append(w.failures, copyFailure{g.id, code})
				}
			})
		})
	}
}

// update makes a change, and ends the wait after the last write.
func (w *copyWrites) update(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if change(); w.open == 0 && w.finished != nil {
		w.finished(w.failures)
	}
}

func (w *copyWrites) wait(ctx context.Context, failed func(group string, err error)) error {
	failures, err := coordinator.Wait(ctx, func(done func([]copyFailure)) { w.update(func() { w.finished = done }) })
	for _, f := range failures {
		failed(f.group, kerr.ErrorForCode(f.code))
	}
	return err
}

// Uncommitted returns the partitions of mirror topics that an OffsetFetch names, and in which no
// client has committed. Each has the time when a link last confirmed its copy, or zero without one.
// It leaves out what the client may not describe.
func (c *Coordinator) Uncommitted(ctx context.Context, cl Client, req *kmsg.OffsetFetchRequest, isMirror func(topic string) bool) map[Place]time.Time {
	found := map[Place]time.Time{}
	asked := req.Groups
	if req.Version < groupsVersion {
		asked = []kmsg.OffsetFetchRequestGroup{oneGroup(req)}
	}
	cl.inTurn(ctx, func(cl Client) {
		for _, ask := range asked {
			var places []Place
			for _, t := range ask.Topics {
				if name := c.cfg.topicOf(cl, auth.Describe, req.Version, t.Topic, t.TopicID).name; isMirror(name) {
					for _, n := range t.Partitions {
						places = append(places, Place{ask.Group, name, n})
					}
				}
			}
			if len(places) > 0 && len(ask.Group) <= idBytesMax && cl.may(auth.Describe, auth.Group, ask.Group) {
				c.With(ask.Group, cl.timed(func(k *core) { addUncommitted(found, k.groups[ask.Group], places) }))
			}
		}
	})
	return found
}

func addUncommitted(found map[Place]time.Time, g *group, places []Place) {
	for _, p := range places {
		if g == nil {
			found[p] = time.Time{}
		} else if o, has := g.offsets[topicPartition{p.Topic, p.Partition}]; !has {
			found[p] = time.Time{}
		} else if o.copied {
			found[p] = g.copiesConfirmed
		}
	}
}

package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidewater/internal/logio"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

// Topics that come from the bucket, or leave for it (package recovery/mount):
//
//	MountTopic ──► open ── CloseTopic ──► closed ── ReleaseTopic ──► released ── ForgetMount
//	                 ▲─────── CloseTopic (open) ──┘                  the topic is gone

const (
	kindMountTopic   = 26
	kindCloseTopic   = 27
	kindReleaseTopic = 28
	kindForgetMount  = 29
)

var mountTable = table[record.TopicID, *Mount]{
	tableInfo: tableInfo{letter: 'n', title: "mounted and unmounted topics", commands: map[uint64]func() Command{
		kindMountTopic:   func() Command { return &MountTopic{} },
		kindCloseTopic:   func() Command { return &CloseTopic{} },
		kindReleaseTopic: func() Command { return &ReleaseTopic{} },
		kindForgetMount:  func() Command { return &ForgetMount{} },
	}},
	rows:  func(v *View) *map[record.TopicID]*Mount { return &v.mounts },
	key:   topicKeys,
	codec: withKey(func(m *Mount) record.TopicID { return m.Topic }),
}

// Mount is the state of a topic that was mounted, or that is being unmounted.
type Mount struct {
	Topic record.TopicID `cbor:"1,keyasint"`
	// FromBucket is how many of the first partitions began with records in the bucket.
	FromBucket int32 `cbor:"2,keyasint,omitempty"`
	// ClosedAt is the Index of the command since which the topic accepts no records, 0 if it does.
	ClosedAt record.Index `cbor:"3,keyasint,omitempty"`
	// Released is the topic as it was last, once the cluster has given it up; nil before.
	Released *Topic `cbor:"4,keyasint,omitempty"`
}

// Mount returns the state of a topic, the zero value for one that was neither mounted nor closed.
func (v *View) Mount(id record.TopicID) Mount {
	if m := v.mounts[id]; m != nil {
		return *m
	}
	return Mount{Topic: id}
}

// RefusesRecords returns the error that an append to a topic gets, or nil if the topic accepts
// records.
func (v *View) RefusesRecords(id record.TopicID) error {
	// A replica runs on for a moment after the view has lost its topic, and a release also ends the
	// close. The mounted topic would lack what the replica acks in that moment.
	if v.Topic(id) == nil {
		return fmt.Errorf("%w: the topic was deleted or unmounted", logio.ErrNotLeader)
	}
	if v.Mount(id).ClosedAt > 0 {
		return fmt.Errorf("%w: the topic is being unmounted", logio.ErrReadOnly)
	}
	return v.mirrors[id].refusesProducers()
}

// Released returns the topics that the cluster has given up and not offered to others yet, by name.
func (v *View) Released() (topics []*Topic) {
	for m := range maps.Values(v.mounts) {
		if m.Released != nil {
			topics = append(topics, m.Released)
		}
	}
	slices.SortFunc(topics, func(a, b *Topic) int { return strings.Compare(a.Name+" "+a.ID.String(), b.Name+" "+b.ID.String()) })
	return topics
}

// MountTopic creates a topic whose partitions begin with records in the bucket. The result is the
// *Topic.
type MountTopic struct {
	CreateTopic `cbor:"1,keyasint"`
}

func (m *MountTopic) kind() uint64 { return kindMountTopic }

func (m *MountTopic) apply(s *state) (any, error) {
	t, err := m.CreateTopic.apply(s)
	if err == nil {
		mountTable.put(s, m.ID, &Mount{Topic: m.ID, FromBucket: int32(len(m.Assignment))})
	}
	return t, err
}

// CloseTopic makes a topic refuse new records, or with Open accept them again.
type CloseTopic struct {
	Topic record.TopicID `cbor:"1,keyasint"`
	Open  bool           `cbor:"2,keyasint,omitempty"`
}

func (k *CloseTopic) kind() uint64 { return kindCloseTopic }

func (k *CloseTopic) apply(s *state) (any, error) {
	if s.v.topics[k.Topic] == nil {
		return nil, fmt.Errorf("%w: %s", ErrUnknownTopic, k.Topic)
	}
	m := s.v.Mount(k.Topic)
	if k.Open {
		m.ClosedAt = 0
	} else if m.ClosedAt == 0 {
		m.ClosedAt = s.v.applied
	}
	mountTable.put(s, k.Topic, &m)
	return nil, nil
}

// ReleaseTopic removes a closed topic and keeps its objects and tables. The other fields are the
// state of the topic when the sender found all its records in the bucket.
type ReleaseTopic struct {
	Deletion      Deletion     `cbor:"1,keyasint,omitempty"`
	ClosedAt      record.Index `cbor:"2,keyasint,omitempty"`
	ConfigVersion uint64       `cbor:"3,keyasint,omitempty"`
}

func (r *ReleaseTopic) kind() uint64 { return kindReleaseTopic }

func (r *ReleaseTopic) apply(s *state) (any, error) {
	id := r.Deletion.Topic
	t := s.v.topics[id]
	if t == nil {
		return nil, fmt.Errorf("%w: %s", ErrUnknownTopic, id)
	}
	if r.ClosedAt == 0 || s.v.Mount(id).ClosedAt != r.ClosedAt || t.ConfigVersion != r.ConfigVersion || len(t.Partitions) != int(r.Deletion.Partitions) {
		return nil, fmt.Errorf("%w: topic %s was changed during its unmount, or the unmount was canceled", ErrInvalidRequest, t.Name)
	}
	gone, err := (&DeleteTopic{r.Deletion}).apply(s)
	if err == nil {
		mountTable.put(s, id, &Mount{Topic: id, Released: t})
	}
	return gone, err
}

// ForgetMount removes a released topic from the state.
type ForgetMount struct {
	Topic record.TopicID `cbor:"1,keyasint"`
}

func (f *ForgetMount) kind() uint64 { return kindForgetMount }

func (f *ForgetMount) apply(s *state) (any, error) {
	if s.v.Mount(f.Topic).Released != nil {
		mountTable.remove(s, f.Topic)
	}
	return nil, nil
}

// NewTopicID returns an id for MountTopic.
func (c *Controller) NewTopicID() (record.TopicID, error) { return newTopicID(c.cfg.Random) }

// MountTopic is CreateTopic for a topic whose partitions begin with records in the bucket.
func (c *Controller) MountTopic(ctx context.Context, s TopicSpec, validateOnly bool) error {
	_, err := c.change(ctx, validateOnly, func(p planner) (Command, error) {
		if err := p.ready(); err != nil {
			return nil, err
		}
		create, err := p.createTopic(s)
		if err != nil {
			return nil, err
		}
		return &MountTopic{CreateTopic: *create}, nil
	})
	return err
}

// SetTopicClosed makes a topic refuse new records, or accept them again.
func (c *Controller) SetTopicClosed(ctx context.Context, id record.TopicID, closed bool) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		if err := p.v.CheckNotMirrored(id, "be unmounted"); err != nil && closed {
			return nil, err
		}
		return asCommand(&CloseTopic{Topic: id, Open: !closed}, p.ready())
	})
	return err
}

// ReleaseTopic removes a closed topic, if it still is as in the view seen. Its objects and tables
// stay.
func (c *Controller) ReleaseTopic(ctx context.Context, seen *View, id record.TopicID) error {
	t := seen.Topic(id)
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		d, err := p.deleteTopic(id)
		if err != nil {
			return nil, err
		}
		d.Deletion.KeepObjects, d.Deletion.KeepTable, d.Deletion.Partitions = true, true, int32(len(t.Partitions))
		return &ReleaseTopic{Deletion: d.Deletion, ClosedAt: seen.Mount(id).ClosedAt, ConfigVersion: t.ConfigVersion}, nil
	})
	return err
}

// ForgetMount removes a released topic from the state, after it was offered.
func (c *Controller) ForgetMount(ctx context.Context, id record.TopicID) error {
	_, err := c.do(ctx, &ForgetMount{Topic: id})
	return err
}

// UnmountProblems reports the unmounts that have begun and not ended. An unmount that fails stays
// in that state until an operator repeats or cancels it.
func (v *View) UnmountProblems() (out []problem.Problem) {
	var closed []string
	for id, m := range v.mounts {
		if t := v.Topic(id); t != nil && m.ClosedAt > 0 {
			closed = append(closed, t.Name)
		}
	}
	for _, name := range slices.Sorted(slices.Values(closed)) {
		out = append(out, problem.Problem{
			Cause:  fmt.Sprintf("topic %s rejects records, because its unmount has not ended", name),
			Remedy: fmt.Sprintf("if the command has stopped, run 'tidewater topic unmount %s' again, or with --cancel", name),
		})
	}
	for _, t := range v.Released() {
		out = append(out, problem.Problem{
			Cause:  fmt.Sprintf("topic %s has left this cluster, and cannot be mounted until its unmount has ended", t.Name),
			Remedy: fmt.Sprintf("if the command has stopped, run 'tidewater topic unmount %s' again", t.Name),
		})
	}
	return out
}

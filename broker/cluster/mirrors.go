package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"tidewater/internal/record"
)

// A mirror topic is a Topic with a Mirror. One command creates both, so no producer ever finds the
// topic unprotected.
//
//	CreateMirror ─► mirroring ◄─► cutting-over ─► cut-over ◄─► rolling-back ─► mirroring
//	                    ▲▼
//	              paused, stopped
//
// Each change of state raises the topic's ConfigVersion. Once the partitions have that version as
// their floor, a leader with an older view cannot append.

const (
	kindCreateMirror = 36
	kindSetMirrors   = 37
)

var mirrorTable = table[record.TopicID, *Mirror]{
	tableInfo: tableInfo{letter: 'i', title: "mirror topics", commands: map[uint64]func() Command{
		kindCreateMirror: func() Command { return &CreateMirror{} },
		kindSetMirrors:   func() Command { return &SetMirrors{} },
	}},
	rows:  func(v *View) *map[record.TopicID]*Mirror { return &v.mirrors },
	key:   topicKeys,
	codec: withKey(func(m *Mirror) record.TopicID { return m.Topic }),
}

// MirrorState is the state of a mirror topic, as users see it.
type MirrorState string

// The states of a mirror topic. Only MirrorCutOver accepts producers.
const (
	Mirroring         MirrorState = "mirroring"
	MirrorPaused      MirrorState = "paused"
	MirrorStopped     MirrorState = "stopped"
	MirrorCuttingOver MirrorState = "cutting-over"
	MirrorCutOver     MirrorState = "cut-over"
	MirrorRollingBack MirrorState = "rolling-back"
)

// Mirror ties a topic to a link. Values in a View are shared, and must not be changed.
type Mirror struct {
	Topic record.TopicID `cbor:"1,keyasint"`
	Name  string         `cbor:"2,keyasint,omitempty"` // of the topic, on both sides
	Link  string         `cbor:"3,keyasint,omitempty"`
	// Revision is the Index of the command that stored this value.
	Revision uint64 `cbor:"4,keyasint,omitempty"`
	// CreatedMs is when the mirror was created, in ms since the Unix epoch.
	CreatedMs int64 `cbor:"14,keyasint,omitempty"`
	// SourceID is the topic's id at the source; zero if the source has no ids.
	SourceID record.TopicID `cbor:"5,keyasint"`

	// Cause says what needs a person, and what to do. It quotes no record.
	State MirrorState `cbor:"6,keyasint,omitempty"`
	Cause string      `cbor:"7,keyasint,omitempty"`
	// Copied has the properties as the link has set them last. Another value is a local change.
	Copied map[string]string `cbor:"8,keyasint,omitempty"`
	// GapsBelow has the source's end of each partition at the last `resume --accept-gap`, and
	// GapAcceptedMs its time. Records that are missing below these offsets do not stop the topic.
	GapsBelow     []record.Offset `cbor:"9,keyasint,omitempty"`
	GapAcceptedMs int64           `cbor:"10,keyasint,omitempty"`

	// Switch is the cutover or rollback that is under way; nil in all other states.
	Switch *Switch `cbor:"11,keyasint,omitempty"`
	// Block is set while the source's writes may be blocked. It is stored before the block begins.
	Block *SourceBlock `cbor:"12,keyasint,omitempty"`
	// Ends has the end of each partition when the writers last changed sides. A cutover stores it
	// when all is copied. After a rollback, the batches below it carry no epoch of the source.
	Ends []record.Offset `cbor:"13,keyasint,omitempty"`
	// Writer is stored before a rollback's first write, and stays until a rollback succeeds.
	Writer *SourceWriter `cbor:"20,keyasint,omitempty"`
	// Undone says why the last cutover or rollback was undone; empty if it was not.
	Undone string `cbor:"21,keyasint,omitempty"`
	// Forced is set from a cutover with --force until the topic mirrors again. The source may have
	// other records below Ends.
	Forced bool `cbor:"22,keyasint,omitempty"`
}

// Copies reports whether the state lets the link append to the topic.
func (m *Mirror) Copies() bool {
	return m.State == Mirroring || m.State == MirrorCuttingOver && (m.Switch == nil || !m.Switch.Sealed)
}

// CheckNotSwitching returns an error during a cutover or a rollback. Only the Mirror knows how to
// undo their changes at the source. m may be nil.
func (m *Mirror) CheckNotSwitching() error {
	if m == nil || m.Switch == nil {
		return nil
	}
	return fmt.Errorf("%w: topic %s is %s: wait until that has ended (see 'tidewater link describe %s')", ErrPolicy, m.Name, m.State, m.Link)
}

func (m *Mirror) revision() uint64 {
	if m == nil {
		return 0
	}
	return m.Revision
}

// Mirror returns the mirror of a topic, nil for an ordinary topic.
func (v *View) Mirror(id record.TopicID) *Mirror { return v.mirrors[id] }

// Mirrored reports whether a topic belongs to a link and is not cut over. Nothing but the link may
// write to it.
func (v *View) Mirrored(id record.TopicID) bool {
	m := v.mirrors[id]
	return m != nil && m.State != MirrorCutOver
}

// Copying reports whether the leaders of a topic should fetch from the source.
func (v *View) Copying(id record.TopicID) bool {
	m := v.mirrors[id]
	return m != nil && m.Copies() && !v.links[m.Link].Paused
}

// Mirrors lists the mirrors of a link by name. The view has the topic of each.
func (v *View) Mirrors(link string) (all []*Mirror) {
	for _, m := range v.mirrors {
		if m.Link == link && v.topics[m.Topic] != nil { // a restore stores the mirrors first
			all = append(all, m)
		}
	}
	slices.SortFunc(all, func(a, b *Mirror) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// SetMirrors replaces mirrors, all or none. Each must have the Revision of the one that it
// replaces. Otherwise the error is ErrLinkChanged. The view then has the new revisions.
func (c *Controller) SetMirrors(ctx context.Context, mirrors ...Mirror) error {
	if len(mirrors) == 0 {
		return nil
	}
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		for _, m := range mirrors {
			if m.Revision == 0 || p.v.mirrors[m.Topic].revision() != m.Revision {
				return nil, ErrLinkChanged
			}
			if err := p.checkMirrorsAgain(&m); err != nil {
				return nil, err
			}
		}
		return &SetMirrors{Mirrors: mirrors}, nil
	})
	return err
}

// StopMirror stops a mirror, if it is still as the caller has seen it. During a cutover it only
// stores the cause: the cutover must first undo its steps, and then stops the topic.
func (c *Controller) StopMirror(ctx context.Context, seen *Mirror, cause string) error {
	m := *seen
	if m.Cause = cause; m.State == Mirroring || m.State == MirrorPaused {
		m.State = MirrorStopped
	}
	if m.State == seen.State && m.Cause == seen.Cause {
		return nil
	}
	return c.SetMirrors(ctx, m)
}

// CreateMirror creates a mirror topic, if its link has the revision LinkRevision. The result is the
// *Topic.
type CreateMirror struct {
	CreateTopic  `cbor:"1,keyasint"`
	Mirror       Mirror `cbor:"2,keyasint"`
	LinkRevision uint64 `cbor:"3,keyasint,omitempty"`
}

func (c *CreateMirror) kind() uint64 { return kindCreateMirror }

func (c *CreateMirror) apply(s *state) (any, error) {
	if l := s.v.links[c.Mirror.Link]; l == nil || l.Revision != c.LinkRevision {
		return nil, fmt.Errorf("%w: link %s", ErrConflict, c.Mirror.Link)
	}
	t, err := c.CreateTopic.apply(s)
	if err == nil {
		s.putMirror(c.Mirror)
	}
	return t, err
}

// SetMirrors stores mirrors if the present ones have their revisions; 0 is none.
type SetMirrors struct {
	Mirrors []Mirror `cbor:"1,keyasint,omitempty"`
	// Configs changes a topic's properties together with Mirror.Copied; it may be nil.
	Configs *SetTopicConfigs `cbor:"2,keyasint,omitempty"`
}

func (c *SetMirrors) kind() uint64 { return kindSetMirrors }

func (c *SetMirrors) apply(s *state) (any, error) {
	for _, m := range c.Mirrors {
		if s.v.mirrors[m.Topic].revision() != m.Revision || s.v.links[m.Link] == nil {
			return nil, fmt.Errorf("%w: mirror topic %s", ErrConflict, m.Name)
		}
	}
	if c.Configs != nil {
		if _, err := c.Configs.apply(s); err != nil {
			return nil, err
		}
	}
	for _, m := range c.Mirrors {
		if old := s.v.mirrors[m.Topic]; old != nil && (old.State != m.State || old.Copies() != m.Copies()) {
			s.raiseConfigVersion(m.Topic)
		}
		s.putMirror(m)
	}
	return nil, nil
}

func (s *state) putMirror(m Mirror) {
	m.Revision = uint64(s.v.applied)
	mirrorTable.put(s, m.Topic, &m)
}

func (s *state) raiseConfigVersion(id record.TopicID) {
	if old := s.v.topics[id]; old != nil {
		t := *old
		t.ConfigVersion++
		s.putTopic(id, &t)
	}
}

// dropMirror removes the mirror of a topic that leaves the cluster, if it has one.
func (s *state) dropMirror(id record.TopicID) {
	if m := s.v.mirrors[id]; m != nil {
		l := *s.v.links[m.Link]
		l.Deleted = append(slices.Clip(l.Deleted), m.Name)
		s.putLink(l)
		mirrorTable.remove(s, id)
	}
}

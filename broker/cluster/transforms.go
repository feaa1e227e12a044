package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/shrink"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// The controller keeps what a transform is, and whether it should run. Its code is a record of
// TransformCodeTopic, and its position the offsets of a group. Package transform runs it.

const (
	kindSetTransform    = 31
	kindDeleteTransform = 32

	// transformsMax limits the transforms of a cluster, which every broker has in memory.
	transformsMax = 2000
	// transformBytesMax limits a stored transform. Its environment is the largest part.
	transformBytesMax = 16 << 10
	// transformVariablesMax limits its variables. In a map, a short one takes 20 times its stored size.
	transformVariablesMax = 128
)

var transformTable = table[string, *Transform]{
	tableInfo: tableInfo{letter: 'f', title: "transforms", commands: map[uint64]func() Command{
		kindSetTransform:    func() Command { return &SetTransform{} },
		kindDeleteTransform: func() Command { return &DeleteTransform{} },
	}},
	rows:  func(v *View) *map[string]*Transform { return &v.transforms },
	key:   textKeys,
	codec: withKey(func(t *Transform) string { return t.Name }),
}

// TransformState says whether a transform runs.
type TransformState byte

// The states of a transform.
const (
	TransformRunning TransformState = iota
	// TransformPaused: a user has paused it.
	TransformPaused
	// TransformStopped: a broker has stopped it. A resume or a deploy starts it again.
	TransformStopped
	// TransformHeld: a restore has stopped it, because its output may lack records. Only a resume
	// starts it again.
	TransformHeld
)

// Transform is a transform. Values in a View are shared, and must not be changed.
type Transform struct {
	Name string `cbor:"1,keyasint,omitempty"`
	// Revision is the Index of the command that stored this value.
	Revision uint64 `cbor:"2,keyasint,omitempty"`
	// Version counts the deploys, from 1. DeployedMs is the time of the last one, in ms since the
	// Unix epoch.
	Version    int32 `cbor:"3,keyasint,omitempty"`
	DeployedMs int64 `cbor:"4,keyasint,omitempty"`

	// The code is the record at CodeOffset of TransformCodeTopic. Digest is its SHA-256.
	CodeOffset  record.Offset     `cbor:"5,keyasint,omitempty"`
	Digest      string            `cbor:"6,keyasint,omitempty"`
	Language    string            `cbor:"7,keyasint,omitempty"`
	Env         map[string]string `cbor:"8,keyasint"`
	MemoryBytes int64             `cbor:"9,keyasint,omitempty"`
	// ProcessBytes is the most memory of a process that runs the code.
	ProcessBytes int64 `cbor:"10,keyasint,omitempty"`

	Input      TopicRef   `cbor:"11,keyasint,omitempty"`
	Outputs    []TopicRef `cbor:"12,keyasint,omitempty"`
	DeadLetter TopicRef   `cbor:"13,keyasint,omitempty"` // the zero value: a record that fails stops the transform

	// Run is a random number in the name of the group. It changes when a user moves the position.
	Run uint64 `cbor:"14,keyasint,omitempty"`
	// Partitions is how many partitions the input had at that time. These must have an offset in
	// the group. Later ones begin at 0.
	Partitions int32 `cbor:"15,keyasint,omitempty"`

	// User has the rights and quotas of the transform. Only Principal, Host, Groups and ByPassword
	// are stored. ByPassword says that the user had a password, which makes its deletion visible.
	User auth.Client `cbor:"16,keyasint,omitempty"`
	// OwnDeploy says that this user has deployed it, and so must keep the right to do that.
	OwnDeploy bool `cbor:"17,keyasint,omitempty"`

	// Cause says why the transform has stopped, and what to do. Detail may quote a record, so only
	// readers of the input may see it.
	State  TransformState `cbor:"18,keyasint,omitempty"`
	Cause  string         `cbor:"19,keyasint,omitempty"`
	Detail string         `cbor:"20,keyasint,omitempty"`

	// Sealed is only in snapshots for the bucket. It has Env and Detail, encrypted (sealed.go).
	Sealed []byte `cbor:"21,keyasint,omitempty"`
	// EnvLost says that Env has only its names. The transform must not run before the next deploy.
	EnvLost bool `cbor:"22,keyasint,omitempty"`
}

// TopicRef is a topic with the id that it had at a deploy.
type TopicRef struct {
	ID   record.TopicID `cbor:"1,keyasint"`
	Name string         `cbor:"2,keyasint,omitempty"`
}

// Ref returns the id and the name of the topic.
func (t *Topic) Ref() TopicRef { return TopicRef{t.ID, t.Name} }

// Group returns the group that has the transform's position.
func (t *Transform) Group() string {
	return fmt.Sprintf("%s%s.%016x", auth.TransformPrefix, t.Name, t.Run)
}

// Written returns the topics that the transform writes: the outputs, then any dead-letter topic.
func (t *Transform) Written() []TopicRef {
	if t.DeadLetter.Name == "" {
		return t.Outputs
	}
	return append(slices.Clip(t.Outputs), t.DeadLetter)
}

// Transform finds a transform, nil if there is none.
func (v *View) Transform(name string) *Transform { return v.transforms[name] }

// Transforms lists the transforms by name.
func (v *View) Transforms() []*Transform {
	return slices.SortedFunc(maps.Values(v.transforms), func(a, b *Transform) int { return strings.Compare(a.Name, b.Name) })
}

// WithHeldTransforms returns the view of a snapshot in which some transforms are TransformHeld.
// causes has their causes by name.
func (v *View) WithHeldTransforms(causes map[string]string) *View {
	s := stateOf(*v)
	s.shared = allTables              // the view stays as it is
	for name, cause := range causes { // order does not matter
		held := *v.Transform(name)
		held.State, held.Cause, held.Detail = TransformHeld, cause, ""
		transformTable.put(s, name, &held)
	}
	return s.View()
}

// CheckTransform returns why t cannot be stored, in place of the transform of its name.
func (v *View) CheckTransform(t *Transform) error {
	bare := *t
	bare.Cause, bare.Detail = "", "" // a stop must always fit
	if size := len(marshal(&bare)); size > transformBytesMax {
		return fmt.Errorf("%w: the transform's topics and environment have %d bytes, at most %d are kept", ErrPolicy, size, transformBytesMax)
	}
	// A transform that has more already must still be able to stop and to resume.
	if old := v.transforms[t.Name]; len(t.Env) > transformVariablesMax && (old == nil || len(t.Env) > len(old.Env)) {
		return fmt.Errorf("%w: the transform has %d variables, at most %d are allowed: put several values into one variable",
			ErrPolicy, len(t.Env), transformVariablesMax)
	}
	if t.State == TransformRunning && v.feedsItself(t) {
		return fmt.Errorf("%w: the output would reach the input %s again, directly or through other transforms: choose another output",
			ErrPolicy, t.Input.Name)
	}
	return nil
}

// feedsItself reports whether there is a path of transforms from a topic that t writes to its
// input.
func (v *View) feedsItself(t *Transform) bool {
	next := map[record.TopicID][]TopicRef{}
	for _, other := range v.transforms { // order does not matter
		if other.Name != t.Name {
			next[other.Input.ID] = append(next[other.Input.ID], other.Written()...)
		}
	}
	for todo := slices.Clone(t.Written()); len(todo) > 0; todo = todo[1:] {
		id := todo[0].ID
		if id == t.Input.ID {
			return true
		}
		todo = append(todo, next[id]...)
		delete(next, id) // each edge is followed once
	}
	return false
}

// ErrTransformChanged reports that a transform is no longer the one that the caller has read.
var ErrTransformChanged = errors.New("the transform was changed meanwhile: look at it with 'tidewater transform describe', and try again")

// SetTransform stores a transform, and returns it with its new revision. t.Revision must be that
// of the transform that it replaces, or 0 for a new one. Otherwise the error is
// ErrTransformChanged.
func (c *Controller) SetTransform(ctx context.Context, t Transform) (*Transform, error) {
	stored, err := c.change(ctx, false, func(p planner) (Command, error) {
		if p.v.transforms[t.Name].revision() != t.Revision {
			return nil, ErrTransformChanged
		}
		if t.Revision == 0 {
			if err := p.checkCount(len(p.v.transforms)+1, transformsMax, "transforms"); err != nil {
				return nil, err
			}
		}
		cmd := &SetTransform{Expected: t.Revision, Transform: &t}
		return cmd, cmp.Or(p.v.CheckTransform(&t), p.checkTransformTasks(cmd))
	})
	if result, ok := stored.(*Transform); ok || err != nil {
		return result, err
	}
	return nil, ErrUnknownOutcome // a snapshot has replaced the log, and the result with it
}

// transformTasksMax limits the input partitions of all transforms together. A broker keeps a task
// and a transactional id for each of them.
const transformTasksMax = 100_000

const transformTasksName = "input partitions of all transforms"

// transformTasks returns how a command changes the use of transformTasksMax.
func (p planner) transformTasks(cmd Command) fair.Growth {
	tasks := func(t *Transform) int64 {
		if t == nil || p.v.Topic(t.Input.ID) == nil {
			return 0
		}
		return int64(len(p.v.Topic(t.Input.ID).Partitions))
	}
	g := fair.Growth{Limit: p.by.most(transformTasksMax)}
	if set, ok := cmd.(*SetTransform); ok {
		g.More = tasks(set.Transform) - tasks(p.v.transforms[set.Transform.Name])
	}
	for _, t := range p.v.transforms { // order does not matter
		g.Used += tasks(t)
		if added, ok := cmd.(*CreatePartitions); ok && added.Topic == t.Input.ID {
			g.More += int64(len(added.Assignment))
		}
	}
	return g
}

// checkTransformTasks refuses a command that adds tasks beyond their limit.
func (p planner) checkTransformTasks(cmd Command) error {
	if g := p.transformTasks(cmd); g.More > 0 {
		return p.checkCount(int(g.Used+g.More), transformTasksMax, transformTasksName)
	}
	return nil
}

// DeleteTransform removes a transform, if it still has its revision.
func (c *Controller) DeleteTransform(ctx context.Context, t *Transform) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		if p.v.transforms[t.Name].revision() != t.Revision {
			return nil, ErrTransformChanged
		}
		return &DeleteTransform{t.Name, t.Revision}, nil
	})
	return err
}

func (t *Transform) revision() uint64 {
	if t == nil {
		return 0
	}
	return t.Revision
}

// SetTransform stores a transform if the present one has the revision Expected; 0 is none.
type SetTransform struct {
	Expected  uint64     `cbor:"1,keyasint,omitempty"`
	Transform *Transform `cbor:"2,keyasint"`
}

func (c *SetTransform) kind() uint64 { return kindSetTransform }

func (c *SetTransform) apply(s *state) (any, error) {
	t := *c.Transform
	if s.v.transforms[t.Name].revision() != c.Expected {
		return nil, fmt.Errorf("%w: transform %s", ErrConflict, t.Name)
	}
	t.Revision, t.Env = uint64(s.v.applied), shrink.Properties(t.Env)
	transformTable.put(s, t.Name, &t)
	return &t, nil
}

// DeleteTransform removes a transform if it has the revision Expected.
type DeleteTransform struct {
	Name     string `cbor:"1,keyasint,omitempty"`
	Expected uint64 `cbor:"2,keyasint,omitempty"`
}

func (c *DeleteTransform) kind() uint64 { return kindDeleteTransform }

func (c *DeleteTransform) apply(s *state) (any, error) {
	if s.v.transforms[c.Name].revision() != c.Expected {
		return nil, fmt.Errorf("%w: transform %s", ErrConflict, c.Name)
	}
	transformTable.remove(s, c.Name)
	return nil, nil
}

package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidewater/internal/record"
)

// state is the controller's state machine. Apply changes it, command by command. It uses no clock,
// no randomness and no rule that may differ between versions, so equal commands give equal states
// on all replicas.
type state struct {
	v View
	// shared are the tables of v that a published View has, too. table.own copies them before the next
	// write. sharedLoads is the same for v.loads.
	shared      tableSet
	sharedLoads bool
	// plain maps the name of a topic, with underscores for dots, to its id. Two topics with the same
	// plain name would share a metric and a table.
	plain map[string]record.TopicID
	dirty map[string]struct{} // keys changed since the last Changes
}

// emptyView is the view before the first command.
func emptyView() View {
	v := View{names: map[string]*Topic{}, loads: map[int32]Load{}, rules: &rules{}, quotaLookup: &quotaLookup{}}
	for _, t := range tables {
		t.reset(&v)
	}
	return v
}

// stateOf returns a state with the view v, which nothing else may use.
func stateOf(v View) *state {
	v.loads, v.partitions, v.moves = map[int32]Load{}, 0, 0
	s := &state{v: v, plain: map[string]record.TopicID{}, dirty: map[string]struct{}{}}
	for id, t := range v.topics {
		s.plain[plainName(t.Name)] = id
		s.count(t, 1)
	}
	return s
}

func plainName(name string) string { return strings.ReplaceAll(name, ".", "_") }

// View returns the present state, which never changes again.
func (s *state) View() *View {
	s.shared, s.sharedLoads = allTables, true
	v := s.v
	return &v
}

// Apply applies the command at a place of the Raft log. An error is the result for the sender. It
// leaves the state as before, except for Applied and the request id, which now counts as applied. A
// command whose id was applied before is skipped with errRepeated.
func (s *state) Apply(at record.Index, term uint64, id RequestID, cmd Command) (result any, err error) {
	if at <= s.v.applied {
		panic(fmt.Sprintf("controller applies Index %d after %d", at, s.v.applied))
	}
	s.Skip(at, term)
	if !s.once(id) {
		return nil, errRepeated
	}
	return cmd.apply(s)
}

// Skip advances past an entry without a command.
func (s *state) Skip(at record.Index, term uint64) {
	s.v.applied, s.v.term = at, term
	metaValue.changed(s)
}

// Change is a key of the store with its new value, nil if it was removed.
type Change struct {
	Key   string
	Value []byte
}

// Changes returns what has changed since the last call, sorted by key.
func (s *state) Changes() []Change {
	out := make([]Change, 0, len(s.dirty))
	for _, k := range slices.Sorted(maps.Keys(s.dirty)) {
		out = append(out, Change{Key: k, Value: s.v.stored(k)})
	}
	clear(s.dirty)
	return out
}

// putTopic adds or replaces a topic; nil removes it. Nothing else writes topics, since the counts
// and indexes that are derived from them have to follow.
func (s *state) putTopic(id record.TopicID, t *Topic) {
	if s.shared.has(topicTable.letter) {
		s.v.names = maps.Clone(s.v.names)
	}
	old := s.v.topics[id]
	if old != nil {
		s.count(old, -1)
	}
	if t != nil {
		s.count(t, 1)
		topicTable.put(s, id, t)
		s.v.names[t.Name] = t
		s.plain[plainName(t.Name)] = id
		return
	}
	topicTable.remove(s, id)
	if old != nil {
		delete(s.v.names, old.Name)
		delete(s.plain, plainName(old.Name))
	}
}

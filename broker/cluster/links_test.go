package cluster

import (
	"errors"
	"slices"
	"testing"

	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Changes of a mirror compare and swap, and nothing deletes what a cutover needs for its undo.
func TestMirrorChangesCompareAndSwap(t *testing.T) {
	s, id := stateOf(emptyView()), record.TopicID{1}
	apply := func(cmd Command, want error) {
		t.Helper()
		if _, err := s.Apply(s.v.applied+1, 1, RequestID{}, cmd); !errors.Is(err, want) {
			t.Fatalf("%T: got %v, want %v", cmd, err, want)
		}
	}
	create := &CreateMirror{CreateTopic{ID: id, Name: "t"}, Mirror{Topic: id, Name: "t", Link: "old", State: Mirroring}, 2}
	apply(create, ErrConflict)
	apply(&SetLink{Link{Name: "old"}}, nil)
	apply(create, nil)
	apply(create, ErrTopicExists)

	m := *s.v.Mirror(id)
	m.State, m.Switch = MirrorCuttingOver, &Switch{ID: 1}
	apply(&SetMirrors{Mirrors: []Mirror{m}}, nil)
	apply(&SetMirrors{Mirrors: []Mirror{m}}, ErrConflict)
	apply(&DeleteTopic{Deletion{Topic: id}}, ErrPolicy)
	apply(&DeleteLink{"old", 2}, ErrPolicy)

	m.Revision, m.State, m.Switch = s.v.Mirror(id).Revision, MirrorCutOver, nil
	apply(&SetMirrors{Mirrors: []Mirror{m}}, nil)
	if version := s.v.Topic(id).ConfigVersion; version != 2 {
		t.Errorf("two changes of state lead to config version %d", version)
	}
	apply(&DeleteTopic{Deletion{Topic: id}}, nil)
	if deleted := s.v.Link("old").Deleted; s.v.Mirror(id) != nil || !slices.Equal(deleted, []string{"t"}) {
		t.Errorf("the mirror is %+v, and the link remembers %q", s.v.Mirror(id), deleted)
	}
}

func TestRestoreNoticesLogsBelowTheirCutover(t *testing.T) {
	for ends, want := range map[[2]record.Offset]MirrorState{{5, 9}: MirrorCutOver, {3, 5}: MirrorStopped, {3, 9}: MirrorCutOver} {
		o := ImportOptions{Log: func(id record.PartitionID) (record.Offset, record.LeaderEpoch) { return ends[id.Partition], 0 }}
		got := o.restoredMirror(Mirror{State: MirrorCutOver, Ends: []record.Offset{5, 5}})
		if got.State != want || (got.Cause != "") != (ends[0] < 5) || !slices.Equal(got.Ends, []record.Offset{ends[0], 5}) {
			t.Errorf("logs that end at %v: %+v", ends, got)
		}
	}
}

func TestLinkRemovesOnlyItsOwnACLs(t *testing.T) {
	s, acls := stateOf(emptyView()), []auth.ACL{{Name: "local"}, {Name: "adopted"}, {Name: "copied"}}
	for i, step := range []struct {
		cmd         Command
		all, copied int
	}{
		{&SetLink{Link{Name: "old"}}, 0, 0},
		{&AlterACLs{Add: acls[:1]}, 1, 0},
		{&CopyACLs{"old", AlterACLs{Add: acls}}, 3, 2},
		{&AlterACLs{Add: acls[1:2]}, 3, 1},
		{&CopyACLs{"old", AlterACLs{Remove: acls}}, 2, 0},
		{&CopyACLs{"old", AlterACLs{Add: acls}}, 3, 1},
		{&DeleteLink{"old", 1}, 3, 0},
	} {
		if _, err := s.Apply(s.v.applied+1, 1, RequestID{}, step.cmd); err != nil || len(s.v.acls) != step.all || len(s.v.CopiedACLs("old")) != step.copied {
			t.Fatalf("step %d: %d ACLs, of which %v are copied; %v", i, len(s.v.acls), s.v.CopiedACLs("old"), err)
		}
	}
}

func TestRestoreSuspendsMovesThatChangeTheSource(t *testing.T) {
	for _, force := range []bool{false, true} {
		old := Mirror{State: MirrorCuttingOver, Switch: &Switch{Force: force}}
		if got := (ImportOptions{}).restoredMirror(old); got.Switch.Suspended == force || old.Switch.Suspended {
			t.Errorf("%+v is restored as %+v", old.Switch, got.Switch)
		}
	}
}

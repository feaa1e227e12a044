package schema

import (
	"context"
	"slices"

	"tidewater/internal/record"
)

// change calls fn with a state that includes all committed records, and writes the changes that fn
// returns.
func (r *Registry) change(ctx context.Context, fn func(s *state) ([]pendingRecord, error)) error {
	ctx, free, err := r.toWrite(ctx)
	if err != nil {
		return err
	}
	defer free()
	var (
		changes []pendingRecord
		epoch   record.LeaderEpoch
	)
	if err := r.look(ctx, func(s *state) (err error) {
		epoch = r.epoch
		changes, err = fn(s)
		return err
	}); err != nil || len(changes) == 0 {
		return err
	}
	return r.write(ctx, epoch, !slices.ContainsFunc(changes, pendingRecord.deletes), changes...)
}

// unused returns an error if other schemas refer to versions that a client wants to delete. A
// permanent deletion also requires that no softly deleted schema refers to them, since records may
// still use it.
func (s *state) unused(name string, forGood bool, versions ...*Version) error {
	if users := s.users(name, versions, forGood); len(users) > 0 {
		return fault(codeReferenced, "One or more references exist to the versions to delete from subject '%s': "+
			"version %d of '%s' refers to one of them; delete that version first", name, users[0].Version, users[0].Subject)
	}
	return nil
}

// keepNewest returns a record that keeps the newest id when the last version with it is removed.
func (s *state) keepNewest() pendingRecord {
	return pendingRecord{noopKey{Kind: keyNoop}, newestID{s.newestID}}
}

// DeleteSubject deletes all versions of a subject, and returns their numbers. The first deletion is
// soft: the ids stay known. With forGood it is permanent.
func (r *Registry) DeleteSubject(ctx context.Context, name string, forGood bool) (numbers []int, err error) {
	err = r.change(ctx, func(s *state) (out []pendingRecord, err error) {
		all, left := s.find(name, true), s.find(name, false)
		switch {
		case len(all) == 0:
			return nil, noSubject(name)
		case !forGood && len(left) == 0:
			return nil, fault(codeSubjectDeleted, "Subject '%s' was soft deleted. Set permanent=true to delete permanently", name)
		case forGood && len(left) > 0:
			return nil, fault(codeSubjectNotDeleted, "Subject '%s' was not deleted first before being permanently deleted", name)
		}
		if err := s.mayWrite(name, nil); err != nil {
			return nil, err
		}
		if forGood {
			out = append(out, s.keepNewest()) // first, because write may fail after some batches
			for _, v := range all {
				numbers, out = append(numbers, v.Version), append(out, pendingRecord{schemaKey(name, v.Version), nil})
			}
			slices.Reverse(out[1:]) // the last version is the cheapest to remove
			return out, s.unused(name, true, all...)
		}
		for _, v := range left {
			numbers = append(numbers, v.Version)
		}
		out = append(out, pendingRecord{subjectKey(keyDeleteSubject, name), deletion{name, numbers[len(numbers)-1]}})
		if s.subjects[name].config != nil {
			out = append(out, pendingRecord{subjectKey(keyConfig, name), nil})
		}
		if s.subjects[name].mode != "" {
			out = append(out, pendingRecord{subjectKey(keyMode, name), nil})
		}
		return out, s.unused(name, false, left...)
	})
	return numbers, err
}

// DeleteVersion deletes one version, softly or, with forGood, permanently. It returns its number.
func (r *Registry) DeleteVersion(ctx context.Context, name string, number int, forGood bool) (int, error) {
	err := r.change(ctx, func(s *state) ([]pendingRecord, error) {
		if len(s.find(name, forGood)) == 0 {
			return nil, noSubject(name)
		}
		v := s.version(name, number, true)
		switch {
		case v == nil:
			return nil, noVersion(number)
		case v.Deleted && !forGood:
			return nil, fault(codeVersionDeleted, "Subject '%s' Version %d was soft deleted. Set permanent=true to delete permanently", name, number)
		case !v.Deleted && forGood:
			return nil, fault(codeVersionNotDeleted, "Subject '%s' Version %d was not deleted first before being permanently deleted", name, number)
		}
		if err := s.mayWrite(name, nil); err != nil {
			return nil, err
		}
		if number = v.Version; forGood {
			return []pendingRecord{{schemaKey(name, number), nil}, s.keepNewest()}, s.unused(name, true, v)
		}
		gone := *v
		gone.Deleted = true
		return []pendingRecord{{schemaKey(name, number), gone}}, s.unused(name, false, v)
	})
	return number, err
}

// SetConfig sets the rules for new schemas of a subject; "" stands for all subjects, and nil
// removes the setting. It returns the old one.
func (r *Registry) SetConfig(ctx context.Context, name string, c *SubjectConfig) (before *SubjectConfig, err error) {
	err = r.change(ctx, func(s *state) ([]pendingRecord, error) {
		before = s.configured(name)
		if c == nil {
			if before == nil {
				return nil, noConfig(name)
			}
			return []pendingRecord{{subjectKey(keyConfig, name), nil}}, nil
		}
		if c.Level != "" && !c.Level.valid() {
			return nil, fault(codeInvalidLevel,
				"Invalid compatibility level. Valid values are none, backward, forward, full, backward_transitive, forward_transitive, and full_transitive")
		}
		if err := s.takeRoom(ctx, name, nil); err != nil {
			return nil, err
		}
		if before != nil { // fields that are not set now stay
			if c.Level == "" {
				c.Level = before.Level
			}
			if c.Normalize == nil {
				c.Normalize = before.Normalize
			}
		}
		return []pendingRecord{{subjectKey(keyConfig, name), c}}, nil
	})
	return before, err
}

// configured returns the setting of a subject, or of all.
func (s *state) configured(name string) *SubjectConfig {
	if name == "" {
		return s.all.config
	}
	if of := s.subjects[name]; of != nil {
		return of.config
	}
	return nil
}

func noConfig(name string) *Error {
	return fault(codeNoConfig, "Subject '%s' does not have subject-level compatibility configured", name)
}

func noMode(name string) *Error {
	return fault(codeNoMode, "Subject '%s' does not have subject-level mode configured", name)
}

// SetMode sets the mode of a subject, or of all subjects if name is "". Mode "" removes the
// setting. SetMode returns the old mode. Import mode requires that there are no schemas yet,
// unless forced: imported IDs could already belong to other schemas.
func (r *Registry) SetMode(ctx context.Context, name string, m Mode, force bool) (before Mode, err error) {
	err = r.change(ctx, func(s *state) ([]pendingRecord, error) {
		if name == "" {
			before = s.all.mode
		} else if of := s.subjects[name]; of != nil {
			before = of.mode
		}
		switch {
		case m == "" && before == "":
			return nil, noMode(name)
		case m == "":
			return []pendingRecord{{subjectKey(keyMode, name), nil}}, nil
		case !m.valid() || m == ReadOnlyOverride && name != "":
			return nil, fault(codeInvalidMode, "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE (global mode only) and IMPORT")
		case m == Import && !force && s.hasVersions(name):
			return nil, fault(codeNotPermitted, "Cannot import since found existing subjects: set force=true to import anyway")
		}
		return []pendingRecord{{subjectKey(keyMode, name), modeValue{m}}}, s.takeRoom(ctx, name, nil)
	})
	return before, err
}

func (s *state) hasVersions(name string) bool {
	if name == "" {
		return len(s.names(false)) > 0
	}
	return len(s.find(name, false)) > 0
}

// Compatible returns the reasons why a schema is incompatible with a version of a subject, or none.
// If number is 0, it compares with the versions that a registration would check.
func (r *Registry) Compatible(ctx context.Context, name string, number int, given *Schema, normalize bool) (reasons []string, err error) {
	var (
		level   Level
		earlier []*Version
	)
	if err := r.look(ctx, func(s *state) error {
		if level, earlier = s.level(name), s.find(name, false); number == 0 {
			return nil
		}
		if len(earlier) == 0 {
			return noSubject(name)
		}
		v := s.version(name, number, false)
		if v == nil {
			return noVersion(number)
		}
		earlier = []*Version{v}
		return nil
	}); err != nil {
		return nil, err
	}
	one, err := r.readRequested(ctx, given, normalize)
	if err != nil {
		return nil, err
	}
	return r.compare(ctx, one, level, earlier)
}

package schema

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/internal/record"
	"tidewater/schema/language"
)

// A cluster link keeps this registry in step with another one. Unlike Carry, it brings one version
// at a time, from a source that is not trusted. Meanwhile this registry assigns no ids.

// FollowRequest has a version of the other registry, or else the compatibility level of a subject.
type FollowRequest struct {
	// Version must come after the versions that it refers to.
	Version *Version `json:"version,omitempty"`
	// Unresolved says that one of those was refused. Then only the id of Version is reserved.
	Unresolved bool `json:"unresolved,omitempty"`
	// Subject is empty for the global level. Level is empty if the subject has none of its own.
	Subject string `json:"subject,omitempty"`
	Level   Level  `json:"level,omitempty"`
	// DryRun only checks whether the id of Version belongs to another text.
	DryRun bool `json:"dry_run,omitempty"`
}

// FollowResult is zero if the registry has the version under its subject, number and id.
type FollowResult struct {
	// Refusal says why not. Conflict is set if the id belongs to another schema here.
	Refusal  string `json:"refusal,omitempty"`
	Conflict bool   `json:"conflict,omitempty"`
}

var errIDTaken = errors.New("its id belongs to another schema in this cluster")

// Follow stores a version or a level, unless the registry has it. Of an existing version, it
// changes only whether it is softly deleted.
func (r *Registry) Follow(ctx context.Context, f FollowRequest) (FollowResult, error) {
	var err error
	switch {
	case f.Version == nil:
		err = r.writeDecided(ctx, func(s *state) ([]pendingRecord, error) { return s.followLevel(f.Subject, f.Level) })
	case f.DryRun:
		err = r.look(ctx, func(s *state) error { return s.checkID(f.Version) })
	default:
		err = r.followVersion(ctx, *f.Version, f.Unresolved)
	}
	// Other errors, such as a full registry, are not the fault of this version.
	refusal, ok := errors.AsType[*Error](err)
	if conflict := errors.Is(err, errIDTaken); conflict || ok && (refusal.Code == codeInvalidSchema || refusal.Code == codeInvalidSubject) {
		return FollowResult{Refusal: fmt.Sprintf("%.300s", err), Conflict: conflict}, nil
	}
	return FollowResult{}, err
}

func (s *state) checkID(v *Version) error {
	if known := s.byID[v.ID]; known != nil && !(sameText(known, &v.Schema) && slices.Equal(known.References, v.References)) {
		return errIDTaken
	}
	return nil
}

func (r *Registry) followVersion(ctx context.Context, v Version, unresolved bool) error {
	if v.Subject == "" || v.ID < 1 || v.ID > importedIDMax || v.Version < 1 || v.Version > importedIDMax {
		return fault(codeInvalidSchema, "its subject is empty, or its id or version is out of range")
	}
	if v.GUID = ""; v.Language == language.Avro {
		v.Language = "" // as in canonicalize
	}
	var refusal error
	if unresolved {
		refusal = fault(codeInvalidSchema, "a version that it refers to is not copied")
	} else if len(v.Text) > textBytesMax || r.languages[cmp.Or(v.Language, language.Avro)] == nil {
		refusal = fault(codeInvalidSchema, "its schemaType is not known, or it has more than %d bytes", textBytesMax)
	} else if refusal = v.checkLimits(); refusal == nil {
		_, _, refusal = r.admit(ctx, &v.Schema)
	}
	home := v
	err := r.writeDecided(ctx, func(s *state) ([]pendingRecord, error) {
		if err := s.checkID(&v); err != nil || refusal != nil && v.ID <= s.newestID {
			return nil, err
		}
		if refusal != nil { // records have this id, so no later schema may get it
			return []pendingRecord{{noopKey{Kind: keyNoop}, newestID{v.ID}}}, nil
		}
		// The source reuses a version after a permanent deletion. Records may need both ids.
		if old := s.version(v.Subject, v.Version, true); old != nil && old.ID != v.ID {
			home.Subject = fmt.Sprintf("%s.linked%d", v.Subject, v.ID)
		}
		return s.followVersion(home)
	})
	if err == nil && home.Subject != v.Subject {
		err = fault(codeInvalidSubject, "that version has another id here, so it is stored under %s; delete the local one permanently", home.Subject)
	}
	return cmp.Or(err, refusal)
}

func (s *state) followVersion(v Version) ([]pendingRecord, error) {
	if known := s.byID[v.ID]; known != nil {
		v.Schema = *known
	}
	change := []pendingRecord{{schemaKey(v.Subject, v.Version), &v}}
	switch old := s.version(v.Subject, v.Version, true); {
	case old == nil:
		return change, s.hasRoom(v.Subject)
	case old.ID != v.ID:
		return nil, fault(codeInvalidSubject, "version %d of %s has another id here", v.Version, v.Subject)
	case old.Deleted == v.Deleted:
		return nil, nil
	}
	return change, nil
}

func (s *state) followLevel(name string, level Level) ([]pendingRecord, error) {
	if name != "" && s.subjects[name] == nil || level != "" && !level.valid() {
		return nil, nil
	}
	config := *cmp.Or(s.properties(name).config, &SubjectConfig{})
	if config.Level == level {
		return nil, nil
	}
	if config.Level = level; config == (SubjectConfig{}) {
		return []pendingRecord{{subjectKey(keyConfig, name), nil}}, nil
	}
	return []pendingRecord{{subjectKey(keyConfig, name), config}}, nil
}

// writeDecided writes the records that decide returns.
func (r *Registry) writeDecided(ctx context.Context, decide func(*state) ([]pendingRecord, error)) error {
	ctx, free, err := r.toWrite(ctx)
	if err != nil {
		return err
	}
	defer free()
	var changes []pendingRecord
	var epoch record.LeaderEpoch
	if err := r.look(ctx, func(s *state) (err error) { epoch = r.epoch; changes, err = decide(s); return err }); err != nil {
		return err
	}
	return r.write(ctx, epoch, true, changes...)
}

// checkNotFollowing refuses a new version while another registry assigns the ids and versions.
func (r *Registry) checkNotFollowing() error {
	if r.cfg.Link == nil {
		return nil
	}
	if link := r.cfg.Link(); link != "" {
		return fault(codeNotPermitted, "This registry follows that of link %s: register the schema there, "+
			"or stop following with: tidewater link alter %[1]s --source-registry ''", link)
	}
	return nil
}

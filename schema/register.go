package schema

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/schema/language"
)

const (
	// textBytesMax limits a schema, and totalBytesMax all of them together on the largest broker.
	textBytesMax  = 1 << 20
	totalBytesMax = 256 << 20
	// referencesMax limits how many schemas one may need, including those that its references need.
	// neededBytesMax limits the size of all of them together.
	referencesMax  = 200
	neededBytesMax = 4 << 20
	// oursMax limits the map Registry.ours.
	oursMax = 100_000
	// attempts is how often a registration is tried again because other changes came first.
	attempts = 50
)

// parsedSchema is a client's schema after parsing.
type parsedSchema struct {
	Schema // with its canonical text
	parsed language.Schema
	from   Sources // what was parsed
}

// read parses a schema for a subject. If the client has to correct it, the error is an *Error.
func (r *Registry) read(ctx context.Context, given *Schema, normalize bool) (*parsedSchema, error) {
	out := &parsedSchema{Schema: *given}
	out.Language = cmp.Or(given.Language, language.Avro)
	parse := r.languages[out.Language]
	switch {
	case parse == nil:
		return nil, fault(codeInvalidSchema, "schemaType '%s' is not known: use AVRO, JSON or PROTOBUF", given.Language)
	case len(given.Text) > textBytesMax:
		return nil, tooLarge(given.Text)
	}
	var err error
	if out.References, out.from, err = r.admit(ctx, given); err != nil {
		return nil, err
	}
	if err := r.work(ctx, func() (err error) {
		if out.parsed, err = parse(given.Text, out.from.References); err != nil {
			return out.from.Invalid(err.Error())
		}
		return out.canonicalize(normalize)
	}); err != nil {
		return nil, err
	}
	return out, nil
}

// readRequested is read for the schema in a request. The limits come first, because the encoding of
// its metadata can take six times their size.
func (r *Registry) readRequested(ctx context.Context, given *Schema, normalize bool) (*parsedSchema, error) {
	if err := given.checkLimits(); err != nil {
		return nil, err
	}
	return r.read(ctx, given, normalize)
}

// canonicalize gives the schema the form in which it is stored. It takes as much memory as parsing.
func (p *parsedSchema) canonicalize(normalize bool) error {
	if p.Text = p.parsed.Canonical(); normalize {
		p.Text = p.parsed.Normal()
		slices.SortFunc(p.References, func(a, b Reference) int { return strings.Compare(a.Name, b.Name) })
	}
	if len(p.Text) > textBytesMax { // it could not be parsed again
		return tooLarge(p.Text)
	}
	if p.Language == language.Avro {
		p.Language = "" // as other registries write it
	}
	p.Metadata, p.Rules = escapeAsStored(compact(p.Metadata)), escapeAsStored(compact(p.Rules))
	p.identify()
	return nil
}

func tooLarge(text string) error {
	return fault(codeInvalidSchema, "The schema has %d bytes, and the limit is %d: split it into several schemas with references", len(text), textBytesMax)
}

// compact returns JSON without white space, nil for null.
func compact(raw json.RawMessage) json.RawMessage {
	var b bytes.Buffer
	if err := json.Compact(&b, raw); err != nil || b.String() == "null" {
		return nil
	}
	return bytes.Clone(b.Bytes()) // the buffer has room for the white space
}

// escapeAsStored returns JSON with the escapes that its record will have. They can make it six
// times as long, and the limits must count that.
func escapeAsStored(raw json.RawMessage) json.RawMessage {
	var b bytes.Buffer
	json.HTMLEscape(&b, raw)
	return b.Bytes() // nil for nil
}

// resolve returns the texts of all references, each one after those that it needs itself. It also
// returns the references with actual versions instead of "latest".
func (s *state) resolve(references []Reference) (exact []Reference, sources []language.Source, err error) {
	done := map[string]bool{}
	var add func(of []Reference) ([]Reference, error)
	add = func(of []Reference) ([]Reference, error) {
		var exact []Reference
		for _, one := range of {
			v := s.version(one.Subject, one.Version, true)
			if v == nil {
				return nil, fault(codeInvalidSchema, "No schema reference found for subject \"%s\" and version %d", one.Subject, one.Version)
			}
			one.Version = v.Version
			exact = append(exact, one)
			if done[one.Name] {
				continue
			}
			if done[one.Name] = true; len(done) > referencesMax {
				return nil, fault(codeInvalidSchema, "The schema has more than %d direct and indirect references", referencesMax)
			}
			if _, err := add(v.References); err != nil {
				return nil, err
			}
			sources = append(sources, language.Source{Name: one.Name, Text: v.Text})
		}
		return exact, nil
	}
	exact, err = add(references)
	return exact, sources, err
}

// latest stands for the newest version of a subject.
const latest = -1

// version returns a version of a subject, nil if there is none.
func (s *state) version(name string, number int, deleted bool) *Version {
	of := s.subjects[name]
	if of == nil {
		return nil
	}
	if number == latest {
		for _, v := range slices.Backward(of.versions) {
			if !v.Deleted {
				return v
			}
		}
	} else if i, found := of.place(number); found && (deleted || !of.versions[i].Deleted) {
		return of.versions[i]
	}
	return nil
}

// match checks whether the subject has the same schema in the form that another registry wrote. If
// so, it replaces the schema in one with that form.
func (r *Registry) match(ctx context.Context, name string, one *parsedSchema) error {
	var versions []*Version
	ours := map[*Version]contentHash{}
	if err := r.lookLoaded(ctx, func(s *state) error {
		if s.lookup(name, &one.Schema, true) != nil {
			return nil
		}
		versions = s.find(name, true)
		for _, v := range versions {
			if as, known := r.ours[v.identity]; known {
				ours[v] = as
			}
		}
		return nil
	}); err != nil {
		return err
	}
	for _, v := range slices.Backward(versions) {
		as, known := ours[v]
		if !known {
			again, err := r.read(ctx, &v.Schema, false)
			var e *Error
			switch {
			case errors.As(err, &e): // this registry cannot parse it
				as = v.identity
			case err != nil:
				return err
			default:
				as = again.identity
			}
			if err := r.lookLoaded(ctx, func(*state) error {
				if len(r.ours) >= oursMax {
					clear(r.ours)
				}
				r.ours[v.identity] = as
				return nil
			}); err != nil {
				return err
			}
		}
		if as == one.identity {
			one.Schema = v.Schema
			return nil
		}
	}
	return nil
}

// lookup returns the newest version of a subject that has the schema, either as it is or as it
// would be registered.
func (s *state) lookup(name string, one *Schema, deleted bool) *Version {
	versions := s.find(name, deleted)
	for _, as := range []contentHash{one.identity, s.inherit(name, one).identity} {
		for _, v := range slices.Backward(versions) {
			if v.identity == as {
				return v
			}
		}
	}
	return nil
}

// inherit copies metadata and rules from the subject's latest version to a schema that has none.
// Serializers send none, and without the rules other clients would no longer encrypt.
func (s *state) inherit(name string, one *Schema) *Schema {
	last := s.version(name, latest, false)
	if last == nil || (one.Metadata != nil || last.Metadata == nil) && (one.Rules != nil || last.Rules == nil) {
		return one
	}
	out := *one
	if out.Metadata == nil {
		out.Metadata = last.Metadata
	}
	if out.Rules == nil {
		out.Rules = last.Rules
	}
	out.identify()
	return &out
}

// Lookup returns the version under which a subject has a schema.
func (r *Registry) Lookup(ctx context.Context, name string, given *Schema, normalize, deleted bool) (found *Version, err error) {
	if err := r.lookLoaded(ctx, func(s *state) error {
		normalize = normalize || s.normalizes(name)
		if len(s.find(name, deleted)) == 0 {
			return noSubject(name)
		}
		return nil
	}); err != nil {
		return nil, err
	}
	one, err := r.readRequested(ctx, given, normalize)
	if err != nil {
		return nil, err
	}
	if err := r.match(ctx, name, one); err != nil {
		return nil, err
	}
	err = r.lookLoaded(ctx, func(s *state) error {
		if found = s.lookup(name, &one.Schema, deleted); found == nil {
			return fault(codeNoSchema, "Schema not found")
		}
		return nil
	})
	return found, err
}

// Registration is a schema to register. ID and Version are 0, unless it comes from another
// registry.
type Registration struct {
	Schema
	ID      int `json:"id"`
	Version int `json:"version"`
}

// Register registers a schema under a subject, unless the subject has it already. It returns the
// version.
func (r *Registry) Register(ctx context.Context, name string, given *Registration, normalize bool) (*Version, error) {
	if err := r.lookLoaded(ctx, func(s *state) error {
		normalize = normalize || s.normalizes(name)
		return nil
	}); err != nil {
		return nil, err
	}
	one, err := r.readRequested(ctx, &given.Schema, normalize)
	if err != nil {
		return nil, err
	}
	if err := r.match(ctx, name, one); err != nil {
		return nil, err
	}
	for range attempts {
		v, err := r.register(ctx, name, given, one)
		if err != nil || v != nil {
			return v, err
		}
	}
	return nil, fault(codeStore, "Subject '%s' is being changed concurrently: try again", name)
}

// mayWrite returns why a schema may not be registered. Without a schema it checks only the mode,
// so that a full registry allows deletions.
func (s *state) mayWrite(name string, given *Registration) error {
	switch mode := s.mode(name); {
	case mode == ReadOnly || mode == ReadOnlyOverride:
		return fault(codeNotPermitted, "Subject '%s' is in read-only mode: change the mode with PUT /mode", name)
	case mode != Import && given != nil && given.ID > 0:
		return fault(codeNotPermitted, "Subject '%s' is not in import mode, so the request cannot set an id: omit the id, or set IMPORT with PUT /mode/%s",
			name, name)
	case mode == Import && given != nil && given.ID <= 0:
		return fault(codeNotPermitted, "Subject '%s' is in import mode, so the request must set an id: add the id, or set READWRITE with PUT /mode/%s",
			name, name)
	}
	if given == nil {
		return nil
	}
	return cmp.Or(s.hasRoom(name), given.checkLimits())
}

// bytesLimit returns up to which size the state accepts changes. That is only half of its memory,
// so that a broker with half as much can still load all schemas.
func (s *state) bytesLimit() int64 { return min(s.bytesMax/2, totalBytesMax) }

// hasRoom returns an error if the limits allow no new version or setting for a subject.
func (s *state) hasRoom(name string) error {
	switch limit := s.bytesLimit(); {
	case s.incomplete != nil:
		return s.incomplete
	case len(name) > nameBytesMax && s.subjects[name] == nil:
		return fault(codeInvalidSubject, "The subject has %d bytes, and the limit is %d: use a shorter name", len(name), nameBytesMax)
	case !utf8.ValidString(name): // the key of its record is JSON, and would be that of another subject
		return fault(codeInvalidSubject, "The subject %q is not UTF-8: use another name", name)
	case s.bytes > limit:
		return fault(codeNotPermitted, "All schemas together take more than %d bytes of memory: permanently delete unused schemas", limit)
	}
	return nil
}

// takeRoom is hasRoom for the client of ctx, which adds a version to a subject, or a setting if v
// is nil. It counts the growth for that client, so that one user cannot fill the registry.
func (s *state) takeRoom(ctx context.Context, name string, v *Version) error {
	if err := s.hasRoom(name); err != nil {
		return err
	}
	who, growth := fair.ClientOf(ctx), fair.Growth{Used: s.bytes, Limit: s.bytesLimit()}
	if name != "" && s.subjects[name] == nil {
		growth.More += subjectBytes(name)
	}
	if v != nil {
		if growth.More += entryBytes; s.byID[v.ID] == nil {
			growth.More += v.size()
		}
	}
	if !s.lastPart.Fits(who, growth) {
		return fault(codeNotPermitted, "All schemas together take nearly %d bytes of memory, and the rest is kept for other users: "+
			"permanently delete unused schemas", growth.Limit)
	}
	s.lastPart.Add(who, growth)
	return nil
}

// sameVersion compares two versions of a subject. Their addresses change in moveIfScattered.
func sameVersion(a, b *Version) bool {
	return a.Version == b.Version && a.ID == b.ID && a.identity == b.identity
}

// register makes one attempt. It returns nil without an error if other changes came first. A
// comparison takes long, so it is made before writing is locked.
func (r *Registry) register(ctx context.Context, name string, given *Registration, one *parsedSchema) (*Version, error) {
	var (
		v       *Version
		level   Level
		earlier []*Version
	)
	if err := r.lookLoaded(ctx, func(s *state) error {
		v, level, earlier = s.lookup(name, &one.Schema, false), s.level(name), s.find(name, false)
		if v != nil && (given.ID <= 0 || given.ID == v.ID && (given.Version <= 0 || given.Version == v.Version)) {
			return nil
		}
		v = nil
		return s.mayWrite(name, given)
	}); err != nil || v != nil {
		return v, err
	}
	// Brokers will parse the canonical text, which can cost more than the client's.
	_, tried, err := r.admit(ctx, &one.Schema)
	if err != nil {
		return nil, err
	}
	if given.ID <= 0 { // schemas from another registry were compared there
		if reasons, err := r.compare(ctx, one, level, earlier); err != nil {
			return nil, err
		} else if len(reasons) > 0 {
			return nil, fault(codeIncompatible, "Schema being registered is incompatible with an earlier schema for subject \"%s\", details: [%s]",
				name, strings.Join(reasons, ", "))
		}
	}
	ctx, free, err := r.toWrite(ctx)
	if err != nil {
		return nil, err
	}
	defer free()
	var epoch record.LeaderEpoch
	if err := r.lookLoaded(ctx, func(s *state) (err error) {
		if s.level(name) != level || !slices.EqualFunc(s.find(name, false), earlier, sameVersion) {
			return nil // the versions have changed since the comparison
		}
		if err := cmp.Or(r.checkNotFollowing(), s.mayWrite(name, given)); err != nil {
			return err
		}
		// A reference may have been deleted or replaced since the trial. A stored schema gets no other.
		if _, now, err := s.resolve(one.References); err != nil || !slices.Equal(now, tried.References) {
			return err
		}
		epoch = r.epoch
		if v, err = r.place(name, given, one); err != nil {
			return err
		}
		return s.takeRoom(ctx, name, v)
	}); err != nil || v == nil {
		return nil, err
	}
	return r.writeVersion(ctx, epoch, v)
}

// writeVersion returns nil without an error if another writer to the topic came first, so that this
// version does not count.
func (r *Registry) writeVersion(ctx context.Context, epoch record.LeaderEpoch, v *Version) (*Version, error) {
	key := schemaKey(v.Subject, v.Version)
	if err := r.write(ctx, epoch, true, pendingRecord{key, v}); err != nil {
		return nil, err
	}
	instead := pendingRecord{key, nil}
	if err := r.lookLoaded(ctx, func(s *state) error {
		if now := s.version(v.Subject, v.Version, true); now != nil {
			instead.value = now
		}
		return nil
	}); err != nil {
		return nil, err
	}
	if now, ok := instead.value.(*Version); ok && now.ID == v.ID && now.identity == v.identity {
		return v, nil
	}
	// Compaction keeps the newest record of a key, so write the one that counts again.
	return nil, r.write(ctx, epoch, false, instead)
}

// place assigns an id and a version to a schema. The caller holds turn.
func (r *Registry) place(name string, given *Registration, one *parsedSchema) (*Version, error) {
	v := &Version{Subject: name, Version: 1, Schema: one.Schema}
	if given.ID <= 0 {
		v.Schema = *r.state.inherit(name, &one.Schema)
	}
	if all := r.state.find(name, true); len(all) > 0 {
		v.Version = all[len(all)-1].Version + 1
	}
	if v.ID = r.state.ids[v.identity]; v.ID == 0 {
		v.ID = r.newID()
	}
	if limit := max(importedIDMax, r.state.newestID); given.ID > limit {
		return nil, fault(codeNotPermitted, "Id %d would leave too few ids for new schemas: import the schema with an id of at most %d", given.ID, limit)
	}
	if given.ID > 0 {
		if known := r.state.byID[given.ID]; known != nil && known.identity != v.identity {
			return nil, fault(codeNotPermitted, "Overwrite new schema with id %d is not permitted: the id belongs to another schema", given.ID)
		}
		if v.ID = given.ID; given.Version > 0 {
			v.Version = given.Version
		}
		if old := r.state.version(name, v.Version, true); old != nil && old.ID != v.ID {
			return nil, fault(codeNotPermitted, "Version %d of subject '%s' already exists with id %d, which records may use: permanently delete it first",
				v.Version, name, old.ID)
		}
	}
	if v.ID > idMax || v.Version > idMax {
		return nil, fault(codeNotPermitted, "Id %d or version %d is above the maximum of %d: "+
			"delete the schemas that were imported with such large numbers, or import them with smaller ones", v.ID, v.Version, idMax)
	}
	known := r.state.byID[v.ID]
	if known == nil {
		return v, r.state.checkGUID(&v.Schema)
	}
	// The record repeats the known text. Another spelling would take its place once the first version
	// is deleted and compacted, with a size and a GUID that nothing has checked.
	v.Schema = *known
	return v, nil
}

// compare returns why a schema is not compatible with earlier versions, in their order.
func (r *Registry) compare(ctx context.Context, one *parsedSchema, level Level, earlier []*Version) (reasons []string, err error) {
	if level == "NONE" || len(earlier) == 0 {
		return nil, nil
	}
	if !level.transitive() {
		earlier = earlier[len(earlier)-1:]
	}
	for _, v := range slices.Backward(earlier) {
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("compare with version %d: %w", v.Version, err)
		}
		if cmp.Or(v.Language, language.Avro) != cmp.Or(one.Language, language.Avro) {
			return []string{fmt.Sprintf("{errorType:'SCHEMA_TYPE_CHANGED', description:'version %d is of type %s'}",
				v.Version, cmp.Or(v.Language, language.Avro))}, nil
		}
		old, err := r.read(ctx, &v.Schema, false)
		if err != nil {
			var e *Error
			if errors.As(err, &e) {
				return []string{fmt.Sprintf("version %d cannot be read: %s", v.Version, e.Text)}, nil
			}
			return nil, err
		}
		if err := r.try(ctx, Trial{Sources: one.from, Earlier: &old.from, Level: level}); err != nil {
			return nil, err
		}
		var found []language.Reason
		if err := r.work(ctx, func() error {
			found = level.Compare(one.parsed, old.parsed)
			return nil
		}); err != nil {
			return nil, err
		}
		for _, reason := range found {
			reasons = append(reasons, fmt.Sprintf("{errorType:'%s', description:'%s', path:'%s'}", reason.Kind, reason.Text, reason.Path))
		}
		if len(found) > 0 {
			return append(reasons, fmt.Sprintf("{oldSchemaVersion: %d}", v.Version), fmt.Sprintf("{compatibility: '%s'}", level)), nil
		}
	}
	return nil, nil
}

// work runs a task that may take long, in a turn. If a schema makes a library panic, the schema
// is refused.
func (r *Registry) work(ctx context.Context, fn func() error) (err error) {
	free, err := take(ctx, r.reading)
	if err != nil {
		return err
	}
	defer free()
	defer func() {
		if p := recover(); p != nil {
			err = fault(codeInvalidSchema, "The schema cannot be read: %v", p)
		}
	}()
	return fn()
}

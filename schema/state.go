package schema

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"

	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
)

// state is built from the records of the topic. Its elements never change, so answers may refer to
// them.
type state struct {
	subjects map[string]*subject // a subject without versions is kept only if it has properties
	all      subjectSettings
	byID     map[int]*Schema
	uses     map[int]int // how many versions have each id
	ids      map[contentHash]int
	texts    map[contentHash]int // how many ids have each textHash
	newestID int
	bytes    int64 // approximate memory use
	bytesMax int64 // of this broker
	// unidentified maps each id that waits for identifyNew to its position in the order of arrival.
	unidentified map[int]int64
	arrivals     int64
	// lastPart rations the end of bytesLimit. A new leader starts with unused rations.
	lastPart fair.LastPart
	// incomplete is set if a record did not fit into bytesMax. It is the error for all requests whose
	// answer could depend on that record.
	incomplete error
}

// entryBytes is about the memory for a version or subject, in addition to its text.
const entryBytes = 500

// subjectBytes is what a subject counts. Its name counts several times, so that the list of all
// subjects of a full registry fits into an answer.
func subjectBytes(name string) int64 {
	return entryBytes + totalBytesMax/AnswerBytesMax*escapedBytes(name, true)
}

// idMax is the largest id that fits into a record.
const idMax = math.MaxInt32

// importedIDMax is how far an import can raise the newest id. That id never falls, so the rest is
// kept for new schemas.
const importedIDMax = 2_000_000_000

// subject has its versions in order, including softly deleted ones.
type subject struct {
	name     string
	versions []*Version
	subjectSettings
}

// subjectSettings are "" and nil if nothing was set.
type subjectSettings struct {
	config *SubjectConfig
	mode   Mode
}

func newState(bytesMax int64) *state {
	return &state{bytesMax: bytesMax, subjects: map[string]*subject{}, byID: map[int]*Schema{}, uses: map[int]int{}, ids: map[contentHash]int{},
		texts: map[contentHash]int{}, unidentified: map[int]int64{}}
}

// recordBytesMax limits the records that are parsed, because JSON takes several times its length in
// memory. A schema of textBytesMax takes at most six times as much in JSON.
const recordBytesMax = 16 << 20

// take applies a record to the state.
func (s *state) take(key, value []byte, headers ...record.Header) error {
	if len(key)+len(value) > recordBytesMax {
		return fmt.Errorf("the record has %d bytes, the limit is %d", len(key)+len(value), recordBytesMax)
	}
	var k recordKey
	if err := json.Unmarshal(key, &k); err != nil {
		return fmt.Errorf("key of a record: %w", err)
	}
	name := ""
	if k.Subject != nil {
		name = *k.Subject
	}
	defer s.forget(name)
	if len(value) == 0 { // Karapace writes an empty value to remove a key
		value = nil
	}
	switch k.Kind {
	case keySchema:
		return s.takeVersion(name, k.Version, value, headers)
	case keyDeleteSubject:
		var d deletion
		if value == nil {
			return nil
		}
		if err := json.Unmarshal(value, &d); err != nil {
			return fmt.Errorf("deletion of subject %.200s: %w", name, err)
		}
		s.deleteUpTo(name, d.Version)
	case keyConfig:
		var c *SubjectConfig
		if value != nil {
			if err := json.Unmarshal(value, &c); err != nil {
				return fmt.Errorf("configuration of subject %.200s: %w", name, err)
			}
		}
		if c != nil {
			if err := s.admitSetting(name, string(c.Level)); err != nil {
				return err
			}
		}
		s.properties(name).config = c
	case keyMode:
		var m modeValue
		if value != nil {
			if err := json.Unmarshal(value, &m); err != nil {
				return fmt.Errorf("mode of subject %.200s: %w", name, err)
			}
		}
		if m.Mode != "" {
			if err := s.admitSetting(name, string(m.Mode)); err != nil {
				return err
			}
		}
		s.properties(name).mode = m.Mode
	case keyClearSubject:
		s.clear(k.Subject)
	case keyNoop:
		var newest newestID
		if value != nil && json.Unmarshal(value, &newest) == nil && newest.ID <= idMax {
			s.newestID = max(s.newestID, newest.ID)
		}
	}
	return nil // other key types are ignored
}

// admitSetting returns an error if the state cannot store a level or a mode for a subject.
func (s *state) admitSetting(name, value string) error {
	switch {
	case len(value) > settingBytesMax:
		return fmt.Errorf("setting of subject %.200s: it has %d bytes, the limit is %d", name, len(value), settingBytesMax)
	case name == "" || s.subjects[name] != nil:
		return nil
	}
	return s.admitGrowth()
}

// admitGrowth returns an error if the state is too large for a record that adds to it.
func (s *state) admitGrowth() error {
	switch {
	case s.bytes > 2*totalBytesMax:
		// No broker registers that much, so the record is from another writer.
		return fmt.Errorf("all schemas take more than %d bytes", 2*totalBytesMax)
	case s.bytes > s.bytesMax:
		// A broker with more memory may have registered it, so it must not look as if it did not exist.
		s.incomplete = fmt.Errorf("the schemas in %s take more than the %d bytes that the topic's leader has for them, so it has not loaded all: "+
			"raise the setting memory and restart the broker", Topic, s.bytesMax)
		return s.incomplete
	}
	return nil
}

// forget removes a subject that has neither versions nor properties.
func (s *state) forget(name string) {
	if of := s.subjects[name]; of != nil && len(of.versions) == 0 && of.subjectSettings == (subjectSettings{}) {
		delete(s.subjects, name)
		s.bytes -= subjectBytes(name)
	}
}

// clear removes the softly deleted versions of a subject, or with nil those of all subjects.
func (s *state) clear(only *string) {
	subjects := s.subjects
	if only != nil {
		subjects = map[string]*subject{*only: s.subjects[*only]}
	}
	for name, of := range subjects {
		if of == nil {
			continue
		}
		of.versions = slices.DeleteFunc(of.versions, func(v *Version) bool {
			if v.Deleted {
				s.letGo(v)
			}
			return v.Deleted
		})
		s.forget(name)
	}
}

// properties returns the properties of a subject, which it adds if necessary. For "" it returns the
// global properties.
func (s *state) properties(name string) *subjectSettings {
	if name == "" {
		return &s.all
	}
	return &s.subject(name).subjectSettings
}

func (s *state) subject(name string) *subject {
	if s.subjects[name] == nil {
		s.subjects[name] = &subject{name: name}
		s.bytes += subjectBytes(name)
	}
	return s.subjects[name]
}

func (s *state) takeVersion(name string, number int, value []byte, headers []record.Header) error {
	of := s.subject(name)
	i, found := of.place(number)
	if value == nil {
		if found {
			s.letGo(of.versions[i])
			of.versions = slices.Delete(of.versions, i, i+1)
		}
		return nil
	}
	v, err := decodeVersion(value)
	if err != nil {
		return fmt.Errorf("version %d of subject %.200s: %w", number, name, err)
	}
	if v.ID < 1 || v.ID > idMax || number < 1 || number > idMax {
		return fmt.Errorf("version %d of subject %.200s: the version or id %d is out of range", number, name, v.ID)
	}
	v.Subject, v.Version, v.GUID = of.name, number, ""
	v.takeHashes(value, headers)
	s.newestID = max(s.newestID, v.ID)
	if encodedBytes(&v.Schema) > recordBytesMax { // another writer has used fewer escapes
		return fmt.Errorf("version %d of subject %.200s: it has more than %d bytes as JSON", number, name, recordBytesMax)
	}
	if known := s.byID[v.ID]; known != nil && !sameIdentity(*known, v.Schema) {
		return fmt.Errorf("version %d of subject %.200s: id %d belongs to another schema", number, name, v.ID)
	}
	if !found || of.versions[i].ID != v.ID { // a soft deletion adds nothing
		if err := s.admitGrowth(); err != nil {
			return fmt.Errorf("version %d of subject %.200s: %w", number, name, err)
		}
	}
	s.hold(v)
	if found {
		s.letGo(of.versions[i])
		of.versions[i] = v
	} else {
		of.versions = slices.Insert(of.versions, i, v)
	}
	return nil
}

// hold counts a version with its schema, and letGo removes it. A schema without any version, even a
// softly deleted one, is removed.
func (s *state) hold(v *Version) {
	s.bytes += entryBytes
	if s.uses[v.ID]++; s.uses[v.ID] > 1 {
		v.Schema = *s.byID[v.ID] // its text is in memory once
		return
	}
	s.byID[v.ID] = new(v.Schema) // a copy, which does not keep the name of a deleted subject in memory
	s.bytes += v.size()
	s.texts[v.textHash()]++
	s.arrivals++
	s.unidentified[v.ID] = s.arrivals
}

func (s *state) letGo(v *Version) {
	s.bytes -= entryBytes
	if s.uses[v.ID]--; s.uses[v.ID] > 0 {
		return
	}
	if identity := s.byID[v.ID].identity; s.ids[identity] == v.ID {
		delete(s.ids, identity)
	}
	delete(s.unidentified, v.ID)
	delete(s.uses, v.ID)
	delete(s.byID, v.ID)
	s.bytes -= v.size()
	text := v.textHash()
	if s.texts[text]--; s.texts[text] == 0 {
		delete(s.texts, text)
	}
}

func (s *state) deleteUpTo(name string, number int) {
	versions := s.subject(name).versions
	for i, v := range versions {
		if v.Version <= number && !v.Deleted {
			gone := *v
			gone.Deleted = true
			versions[i] = &gone
		}
	}
}

func (s *subject) place(number int) (i int, found bool) {
	return slices.BinarySearchFunc(s.versions, number, func(v *Version, n int) int { return cmp.Compare(v.Version, n) })
}

// find returns a subject's versions, including softly deleted ones if deleted is true. It returns
// none for an unknown subject. The result is a copy.
func (s *state) find(name string, deleted bool) []*Version {
	of := s.subjects[name]
	if of == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(of.versions), func(v *Version) bool { return v.Deleted && !deleted })
}

// names returns the subjects that have versions, sorted.
func (s *state) names(deleted bool) []string {
	names := slices.DeleteFunc(slices.Collect(maps.Keys(s.subjects)), func(name string) bool { return len(s.find(name, deleted)) == 0 })
	slices.Sort(names)
	return names
}

// users returns the versions that refer to one of the given versions of a subject, including softly
// deleted ones if deleted is true.
func (s *state) users(name string, versions []*Version, deleted bool) (out []*Version) {
	used := subject{versions: versions}
	for _, of := range s.names(deleted) {
		for _, v := range s.find(of, deleted) {
			if slices.ContainsFunc(v.References, func(r Reference) bool {
				if r.Subject != name {
					return false
				}
				_, found := used.place(r.Version)
				return found
			}) {
				out = append(out, v)
			}
		}
	}
	return out
}

// level, and the functions below, return what applies to a subject; "" stands for all.
func (s *state) level(name string) Level {
	if of := s.subjects[name]; of != nil && of.config != nil && of.config.Level != "" {
		return of.config.Level
	}
	if s.all.config != nil && s.all.config.Level != "" {
		return s.all.config.Level
	}
	return DefaultLevel
}

func (s *state) normalizes(name string) bool {
	if of := s.subjects[name]; of != nil && of.config != nil && of.config.Normalize != nil {
		return *of.config.Normalize
	}
	return s.all.config != nil && s.all.config.Normalize != nil && *s.all.config.Normalize
}

func (s *state) mode(name string) Mode {
	if s.all.mode == ReadOnlyOverride {
		return ReadOnlyOverride
	}
	if of := s.subjects[name]; of != nil && of.mode != "" {
		return of.mode
	}
	return cmp.Or(s.all.mode, ReadWrite)
}

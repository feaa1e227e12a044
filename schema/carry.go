package schema

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"

	"tidewater/internal/record"
	"tidewater/schema/language"
)

// Records name their schemas by id or GUID, so a topic that moves to another cluster needs its
// schemas there under the same names. Export selects them in the old registry, and Carry adds them
// to the new one. Only brokers call the two: they are no part of the HTTP API.

// Inventory has the ids and GUIDs of all schemas of a registry. Both have the same order.
type Inventory struct {
	IDs   []int       `json:"ids"`
	GUIDs []uuid.UUID `json:"guids"`
}

// Inventory lists all that a record can name, including softly deleted schemas.
func (r *Registry) Inventory(ctx context.Context) (all Inventory, err error) {
	err = r.look(ctx, func(s *state) error {
		for id, one := range s.byID {
			all.IDs, all.GUIDs = append(all.IDs, id), append(all.GUIDs, uuid.UUID(one.guid))
		}
		return nil
	})
	return all, err
}

// ExportRequest says which schemas a topic uses.
type ExportRequest struct {
	Topic string `json:"topic"`
	// IDs and GUIDs were found in its records. Sampled says that not all records were read.
	IDs     []int       `json:"ids"`
	GUIDs   []uuid.UUID `json:"guids"`
	Sampled bool        `json:"sampled"`
}

// CarriedVersion is a version that moves with a topic.
type CarriedVersion struct {
	Version
	// Needed says that records of the topic may have its id, or need it as a reference. The others are
	// only the rest of their subjects.
	Needed bool `json:"needed,omitempty"`
	// NeededGUID is its GUID, if records of the topic may have that.
	NeededGUID uuid.UUID `json:"needed_guid,omitzero"`
}

// versionName identifies a version in its registry.
type versionName struct {
	subject string
	number  int
}

// Export returns all versions of the subjects that are named after the topic or have one of its
// ids or GUIDs, and the versions that they refer to. Each comes after its references.
func (r *Registry) Export(ctx context.Context, sel ExportRequest) (out []CarriedVersion, err error) {
	err = r.look(ctx, func(s *state) error {
		found := map[int]bool{}
		for _, id := range sel.IDs {
			found[id] = true
		}
		guids := map[guid]bool{}
		for _, g := range sel.GUIDs {
			guids[guid(g)] = true
		}
		namedByGUID := func(v *Version) bool { return guids[v.guid] }
		at := map[versionName]int{} // the index in out; -1 while its references are being added
		var add func(v *Version, needed bool)
		add = func(v *Version, needed bool) {
			name := versionName{v.Subject, v.Version}
			i, seen := at[name]
			if seen && (i < 0 || !needed || out[i].Needed) {
				return
			}
			at[name] = -1 // other writers of the topic can store a cycle
			for _, ref := range v.References {
				if to := s.version(ref.Subject, ref.Version, true); to != nil {
					add(to, needed)
				}
			}
			if !seen {
				i, out = len(out), append(out, CarriedVersion{Version: *v})
			}
			at[name], out[i].Needed = i, needed
		}
		for _, subject := range s.names(true) {
			versions := s.find(subject, true)
			usesGUIDs := slices.ContainsFunc(versions, namedByGUID)
			if ownSuffix(subject, sel.Topic) == "" && !usesGUIDs && !slices.ContainsFunc(versions, func(v *Version) bool { return found[v.ID] }) {
				continue
			}
			for _, v := range versions {
				add(v, found[v.ID] || sel.Sampled)
				if namedByGUID(v) || usesGUIDs && sel.Sampled {
					out[at[versionName{v.Subject, v.Version}]].NeededGUID = uuid.UUID(v.guid)
				}
			}
		}
		return nil
	})
	return out, err
}

// ownSuffix returns "-key" or "-value" for the subjects that serializers name after a topic, and ""
// for all others.
func ownSuffix(subject, topic string) string {
	if rest, ok := strings.CutPrefix(subject, topic); ok && (rest == "-key" || rest == "-value") {
		return rest
	}
	return ""
}

// CarryRequest is the request of Carry.
type CarryRequest struct {
	// Versions are the result of Export for the topic From, which has the name To in this cluster.
	Versions []CarriedVersion `json:"versions"`
	From     string           `json:"from"`
	To       string           `json:"to"`
	// DryRun adds nothing. Without Force, nothing is added either if there is a conflict.
	DryRun bool `json:"dry_run"`
	Force  bool `json:"force"`
}

// CarryResult is the result of Carry. Its lists are sorted.
type CarryResult struct {
	// Added are the ids that the registry did not have.
	Added []int `json:"added"`
	// Conflicts are the needed ids that belong to other schemas in this registry, or whose references
	// do.
	Conflicts []int `json:"conflicts"`
	// GUIDConflicts are the needed GUIDs for which this registry would return no schema, or another.
	GUIDConflicts []string `json:"guid_conflicts"`
}

// Carry adds the schemas of a topic from another registry, under their ids. It changes no version
// that exists. After an error it can be called again.
func (r *Registry) Carry(ctx context.Context, c CarryRequest) (CarryResult, error) {
	var plan carryPlanner
	var epoch record.LeaderEpoch
	decide := func(s *state) error {
		plan, epoch = carryPlanner{CarryRequest: c, s: s, placed: map[versionName]*Version{}, byID: map[int]*Schema{}, taken: map[string]bool{}}, r.epoch
		if err := plan.decide(); err != nil || len(plan.added) == 0 {
			return err
		}
		return r.checkNotFollowing()
	}
	stops := func() bool {
		return c.DryRun || len(plan.writes) == 0 || len(plan.conflicts)+len(plan.guidConflicts) > 0 && !c.Force
	}
	// The first look takes no lock for writing, which would create the topic.
	if err := r.look(ctx, decide); err != nil || stops() {
		return plan.result(), err
	}
	ctx, free, err := r.toWrite(ctx)
	if err != nil {
		return CarryResult{}, err
	}
	defer free()
	if err := r.look(ctx, decide); err != nil || stops() {
		return plan.result(), err
	}
	for _, v := range plan.writes {
		written, err := r.writeVersion(ctx, epoch, v)
		if err == nil && written == nil {
			err = fault(codeStore, "Subject '%s' is being changed concurrently: try again", v.Subject)
		}
		if err != nil {
			return CarryResult{}, err
		}
	}
	return plan.result(), nil
}

// carryPlanner plans a Carry.
type carryPlanner struct {
	CarryRequest
	s *state
	// placed has the version here for each carried one that has no conflict.
	placed map[versionName]*Version
	// writes are the new versions. byID has their schemas.
	writes           []*Version
	byID             map[int]*Schema
	taken            map[string]bool // subjects that are the home of a carried one
	added, conflicts []int
	guidConflicts    []string
}

func (c *carryPlanner) result() CarryResult {
	return CarryResult{Added: sortedSet(c.added), Conflicts: sortedSet(c.conflicts), GUIDConflicts: sortedSet(c.guidConflicts)}
}

func sortedSet[T cmp.Ordered](s []T) []T { return slices.Compact(slices.Sorted(slices.Values(s))) }

func (c *carryPlanner) decide() error {
	theirs := map[versionName]int{}
	for _, v := range c.Versions {
		if known := c.s.byID[v.ID]; known == nil || sameText(known, &v.Schema) {
			theirs[versionName{v.Subject, v.Version.Version}] = v.ID
		}
	}
	homes := map[string]string{}
	for _, v := range c.Versions {
		one, ok := c.schemaHere(&v.Version)
		if !ok {
			if v.Needed {
				c.conflicts = append(c.conflicts, v.ID)
			}
			continue
		}
		if homes[v.Subject] == "" {
			homes[v.Subject] = c.home(v.Subject, theirs)
		}
		here := &Version{Subject: homes[v.Subject], Version: v.Version.Version, ID: v.ID, Schema: *one, Deleted: v.Deleted}
		name := versionName{v.Subject, here.Version}
		if c.placed[name] = c.s.version(here.Subject, here.Version, true); c.placed[name] != nil {
			continue // home has made sure that it has this id
		}
		if err := cmp.Or(c.s.mayWrite(here.Subject, nil), c.s.hasRoom(here.Subject)); err != nil {
			return err
		}
		if c.s.byID[v.ID] == nil {
			c.added = append(c.added, v.ID)
		}
		c.placed[name], c.byID[v.ID], c.writes = here, one, append(c.writes, here)
	}
	c.checkGUIDs()
	return nil
}

// checkGUIDs finds the needed GUIDs that would not lead to their schemas after the planned writes.
// A GUID is a hash of the text, the metadata, and the subjects and versions of the references. So
// it changes if a reference moves to another subject, and two registries can have the same GUID
// for schemas whose references differ in content.
func (c *carryPlanner) checkGUIDs() {
	// The registry answers a GUID with the lowest id that has it.
	after := maps.Clone(c.s.byID)
	maps.Copy(after, c.byID)
	lowest := map[guid]int{}
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(after))) {
		lowest[after[id].guid] = id
	}
	carried := map[versionName]*Schema{}
	for _, v := range c.Versions {
		carried[versionName{v.Subject, v.Version.Version}] = &v.Schema
	}
	for _, v := range c.Versions {
		if v.NeededGUID == uuid.Nil {
			continue
		}
		id, found := lowest[guid(v.NeededGUID)]
		// A schema that this Carry places has its own references. Any other must be compared.
		if !found || c.byID[id] == nil && !c.decodesAlike(after[id], &v.Schema, carried, map[versionName]bool{}) {
			c.guidConflicts = append(c.guidConflicts, v.NeededGUID.String())
		}
	}
}

// decodesAlike reports whether a schema of this registry has the same text as a carried one, and
// so have all that they refer to. compared has the references that were followed already.
func (c *carryPlanner) decodesAlike(here, theirs *Schema, carried map[versionName]*Schema, compared map[versionName]bool) bool {
	if !sameText(here, theirs) || !slices.Equal(here.References, theirs.References) {
		return false
	}
	for _, ref := range here.References {
		name := versionName{ref.Subject, ref.Version}
		if compared[name] {
			continue
		}
		compared[name] = true
		to := c.s.version(ref.Subject, ref.Version, true)
		if to == nil || carried[name] == nil || !c.decodesAlike(&to.Schema, carried[name], carried, compared) {
			return false
		}
	}
	return true
}

// home returns the subject here for the versions of a carried one. A subject that has versions of
// its own is left alone: its clients would get a foreign schema as the latest.
func (c *carryPlanner) home(subject string, theirs map[versionName]int) string {
	name := subject
	if suffix := ownSuffix(subject, c.From); suffix != "" {
		name = c.To + suffix
	}
	foreign := func(v *Version) bool { return theirs[versionName{subject, v.Version}] != v.ID }
	for n, try := 1, name; ; n++ {
		if !c.taken[try] && !slices.ContainsFunc(c.s.find(try, true), foreign) {
			c.taken[try] = true
			return try
		}
		try = fmt.Sprintf("%s.mounted%d", name, n)
	}
}

// schemaHere returns a carried schema as this registry stores it under its id, or would store it.
// ok is false if the id belongs to another schema, or if a reference could not be placed.
func (c *carryPlanner) schemaHere(v *Version) (_ *Schema, ok bool) {
	one := v.Schema
	one.References = nil
	ids := map[string]int{} // of its references, by name
	for _, ref := range v.References {
		to := c.placed[versionName{ref.Subject, ref.Version}]
		if to == nil {
			return nil, false
		}
		one.References, ids[ref.Name] = append(one.References, Reference{ref.Name, to.Subject, to.Version}), to.ID
	}
	if planned := c.byID[v.ID]; planned != nil {
		return planned, true // another subject of the cargo has the same id
	}
	known := c.s.byID[v.ID]
	if known == nil {
		one.identify()
		return &one, v.ID >= 1 && v.ID <= idMax
	}
	// The two decode records alike if their texts are equal, and their references have the same ids.
	// The subjects of the references may differ.
	knownIDs := map[string]int{}
	for _, ref := range known.References {
		if to := c.s.version(ref.Subject, ref.Version, true); to != nil {
			knownIDs[ref.Name] = to.ID
		}
	}
	return known, sameText(known, &one) && maps.Equal(ids, knownIDs)
}

func sameText(a, b *Schema) bool {
	return cmp.Or(a.Language, language.Avro) == cmp.Or(b.Language, language.Avro) && (a.Text == b.Text || sortKeys(a.Text) == sortKeys(b.Text))
}

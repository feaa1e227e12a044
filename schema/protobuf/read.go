package protobuf

import (
	"cmp"
	"fmt"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"tidewater/schema/language"
)

const (
	reasonsMax  = 100     // reasons reported
	comparedMax = 1 << 19 // fields and messages: imports can make pairs of all packages of two schemas

	reasonBytesPerField = 64 // so many bytes of stored reasons count as one compared field
)

// messagePair is a message as it was written and as it is read.
type messagePair struct {
	written, read protoreflect.MessageDescriptor
}

// comparison holds the results for one pair.
type comparison struct {
	messagePair
	check   *compatibilityCheck
	path    string
	reasons []language.Reason
	users   []fieldComparison
}

// fieldComparison is a field of a compared message whose own messages are another comparison.
type fieldComparison struct {
	by     *comparison
	reason language.Reason
}

// compatibilityCheck compares two schemas. Messages that both schemas declare are compared at their
// declarations. Imported messages are compared once, for all fields that use them.
type compatibilityCheck struct {
	found    map[messagePair]*comparison
	all      []*comparison // the first compares the schemas themselves
	compared int           // fields and messages
}

// CanRead follows the rules of Confluent's registry, and is stricter where data would be lost. A
// repeated numeric field cannot be read as a singular one in any syntax, and a field that may be
// missing cannot be required.
func (s *schema) CanRead(written language.Schema) []language.Reason {
	was := written.(*schema).file
	root := &comparison{path: "#"}
	r := &compatibilityCheck{found: map[messagePair]*comparison{}, all: []*comparison{root}}
	root.check = r
	if was.Package() != s.file.Package() {
		root.add("PACKAGE_CHANGED", "/", "the package is %q, and was %q when data was written", s.file.Package(), was.Package())
	}
	r.types(root, "", was, s.file)
	for i := 1; i < len(r.all); i++ { // the loop appends to r.all
		r.messages(r.all[i], "", r.all[i].messagePair)
	}
	if r.compared > comparedMax {
		root.add("FIELD_NAMED_TYPE_CHANGED", "/", "more than %d fields and messages to compare: import fewer messages of one name from several packages",
			comparedMax)
	}
	r.spread()
	var reasons []language.Reason
	for _, c := range r.all {
		reasons = append(reasons, c.reasons...)
	}
	return reasons[:min(len(reasons), reasonsMax)]
}

// spread propagates failures: it adds a reason for each field whose message type cannot be read.
func (r *compatibilityCheck) spread() {
	var failed []*comparison
	for _, c := range r.all {
		if len(c.reasons) > 0 {
			failed = append(failed, c)
		}
	}
	for len(failed) > 0 {
		c := failed[0]
		failed = failed[1:]
		for _, u := range c.users {
			if len(u.by.reasons) == 0 {
				failed = append(failed, u.by)
			}
			u.by.tell(u.reason)
		}
	}
}

func (c *comparison) add(kind, path, format string, args ...any) {
	if len(c.reasons) < reasonsMax {
		c.tell(c.newReason(kind, path, format, args...))
	}
}

// newReason formats a reason, and counts its memory towards comparedMax.
func (c *comparison) newReason(kind, path, format string, args ...any) language.Reason {
	r := language.Reason{Kind: kind, Path: c.path + path, Text: fmt.Sprintf(format, args...)}
	c.check.compared += (len(r.Path) + len(r.Text)) / reasonBytesPerField
	return r
}

func (c *comparison) tell(r language.Reason) {
	if len(c.reasons) < reasonsMax {
		c.reasons = append(c.reasons, r)
	}
}

// types compares the messages that two scopes declare. Enums may change freely.
func (r *compatibilityCheck) types(c *comparison, path string, written, read scope) {
	byName := map[protoreflect.Name]protoreflect.MessageDescriptor{}
	for _, m := range list(read.Messages()) {
		byName[m.Name()] = m
	}
	declared := declaring(written)
	r.compared += written.Messages().Len() + read.Messages().Len()
	for _, m := range list(written.Messages()) {
		at := path + "/" + string(m.Name())
		if declared[m.FullName()] != nil {
			continue
		} else if now := byName[m.Name()]; now != nil {
			r.messages(c, at, messagePair{m, now})
		} else {
			c.add("MESSAGE_REMOVED", at, "message %s is missing, and data was written with it", m.Name())
		}
	}
}

// messages compares a pair, and what is declared in it.
func (r *compatibilityCheck) messages(c *comparison, path string, p messagePair) {
	written, read := byNumber(p.written), byNumber(p.read)
	if r.compared += len(written) + len(read); r.compared > comparedMax {
		return
	}
	left := r.oneofs(c, path, p.read, written)
	for n, f := range written {
		if o := oneof(f); o != nil && read[n] != nil {
			left[o.Name()] = true
		}
	}
	for _, f := range list(p.written.Fields()) {
		now := read[f.Number()]
		switch {
		case now != nil:
			r.fields(c, path+place(now), f, now)
		case oneof(f) != nil:
			// A whole oneof may be removed, like a field.
			if o := oneof(f).Name(); left[o] {
				c.add("ONEOF_FIELD_REMOVED", path+place(f), "field %s is missing, but written data may have it set in oneof %s", f.Name(), o)
			}
		case f.Cardinality() == protoreflect.Required:
			c.add("REQUIRED_FIELD_REMOVED", path+place(f), "field %s is missing, and was required when data was written", f.Name())
		}
	}
	for _, f := range list(p.read.Fields()) {
		if written[f.Number()] == nil && f.Cardinality() == protoreflect.Required {
			c.add("REQUIRED_FIELD_ADDED", path+place(f), "field %s is required, but missing from the writer schema", f.Name())
		}
	}
	r.types(c, path, p.written, p.read)
}

func byNumber(m protoreflect.MessageDescriptor) map[protoreflect.FieldNumber]protoreflect.FieldDescriptor {
	all := map[protoreflect.FieldNumber]protoreflect.FieldDescriptor{}
	for _, f := range list(m.Fields()) {
		all[f.Number()] = f
	}
	return all
}

// place returns the path of a field within its message.
func place(f protoreflect.FieldDescriptor) string {
	if o := oneof(f); o != nil {
		return fmt.Sprintf("/%s/%d", o.Name(), f.Number())
	}
	return fmt.Sprintf("/%d", f.Number())
}

// oneofs reports the reader's oneofs in which the writer could set several fields at once. It
// returns the names of all oneofs of the reader.
func (r *compatibilityCheck) oneofs(c *comparison, path string, read protoreflect.MessageDescriptor,
	written map[protoreflect.FieldNumber]protoreflect.FieldDescriptor,
) map[protoreflect.Name]bool {
	names := map[protoreflect.Name]bool{}
	for _, m := range membersOf(read) {
		o := oneof(m[0])
		if o == nil {
			continue
		}
		names[o.Name()] = true
		free, together := 0, map[protoreflect.Name]bool{}
		for _, f := range m {
			if was := written[f.Number()]; was == nil {
				continue
			} else if before := oneof(was); before != nil {
				together[before.Name()] = true
			} else {
				free++
			}
		}
		kind := "FIELD_MOVED_TO_EXISTING_ONEOF"
		if free > 1 {
			kind = "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
		}
		if free+len(together) > 1 {
			c.add(kind, path+"/"+string(o.Name()), "oneof %s has fields that can be written together, and only one is read", o.Name())
		}
	}
	return names
}

// encoding groups the types that read each other's values.
type encoding int

const (
	varint encoding = iota
	zigzag
	fixed32
	fixed64
	float
	double
	plain // this encoding and the following ones are not numeric
	message
	mapped
)

func encodingOf(f protoreflect.FieldDescriptor) encoding {
	switch f.Kind() {
	case protoreflect.Sint32Kind, protoreflect.Sint64Kind:
		return zigzag
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind:
		return fixed32
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind:
		return fixed64
	case protoreflect.FloatKind:
		return float
	case protoreflect.DoubleKind:
		return double
	case protoreflect.StringKind, protoreflect.BytesKind:
		return plain
	case protoreflect.MessageKind, protoreflect.GroupKind:
		if f.IsMap() {
			return mapped
		}
		return message
	}
	return varint
}

// fields compares a field as it was written and as it is read.
func (r *compatibilityCheck) fields(c *comparison, path string, written, read protoreflect.FieldDescriptor) {
	if !r.values(c, path, "field "+string(read.Name()), written, read) {
		return
	}
	was, is := label(written), label(read)
	switch {
	// A field without a label is singular, and cannot read a repeated field.
	case encodingOf(read) < plain && was != is && was != "" && (is != "" || was == "repeated"):
		c.add("FIELD_NUMERIC_LABEL_CHANGED", path, "field %s is %s, and was %s when data was written; a numeric field cannot change its label in this way",
			read.Name(), cmp.Or(is, "single"), was)
	case read.Cardinality() == protoreflect.Required && written.Cardinality() != protoreflect.Required:
		c.add("REQUIRED_FIELD_ADDED", path, "field %s is required, but written data may lack it", read.Name())
	}
}

// values compares the types of two fields, and reports whether they have the same encoding.
func (r *compatibilityCheck) values(c *comparison, path, what string, written, read protoreflect.FieldDescriptor) bool {
	was, is := encodingOf(written), encodingOf(read)
	switch {
	case was != is:
		kind := "FIELD_SCALAR_KIND_CHANGED"
		if max(was, is) >= message {
			kind = "FIELD_KIND_CHANGED"
		}
		c.add(kind, path, "%s is read as %s, and was written as %s", what, typeOf(read), typeOf(written))
	case is == mapped:
		r.values(c, path, "the key of "+what, written.MapKey(), read.MapKey())
		r.values(c, path, "the value of "+what, written.MapValue(), read.MapValue())
	case is == message:
		r.used(c, path, what, written, read)
	}
	return was == is
}

// typeOf returns the type of a field, for messages to the client.
func typeOf(f protoreflect.FieldDescriptor) string {
	switch {
	case f.IsMap():
		return "a map"
	case f.Message() != nil:
		return "message " + string(f.Message().FullName())
	case f.Enum() != nil:
		return "enum " + string(f.Enum().FullName())
	}
	return f.Kind().String()
}

// used compares the message types of a field. It compares their names without the package.
func (r *compatibilityCheck) used(c *comparison, path, what string, written, read protoreflect.FieldDescriptor) {
	p := messagePair{written.Message(), read.Message()}
	name := local(p.read)
	if was := local(p.written); was != name {
		c.add("FIELD_NAMED_TYPE_CHANGED", path, "%s is read as message %s, and was written as %s", what, name, was)
		return
	}
	if here(written) && here(read) || r.compared > comparedMax {
		return
	}
	of := r.found[p]
	if of == nil {
		of = &comparison{messagePair: p, check: r, path: "#/" + strings.ReplaceAll(name, ".", "/")}
		r.found[p] = of
		r.all = append(r.all, of)
	}
	of.users = append(of.users, fieldComparison{c, c.newReason("FIELD_NAMED_TYPE_CHANGED", path, "%s has messages that cannot be read: see %s", what, of.path)})
}

// local is the name of a message without its package.
func local(m protoreflect.MessageDescriptor) string {
	return strings.TrimPrefix(string(m.FullName()), string(m.ParentFile().Package())+".")
}

// here reports whether a field's message type is compared at its declaration in the schema.
func here(f protoreflect.FieldDescriptor) bool {
	return !group(f) && f.Message().ParentFile().Path() == schemaName
}

package protobuf

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// fieldGroup is a direct element of a message: one field, or the fields of a oneof.
type fieldGroup []protoreflect.FieldDescriptor

// oneof returns the declared oneof of a field. It ignores the synthetic oneof of a proto3 optional
// field.
func oneof(f protoreflect.FieldDescriptor) protoreflect.OneofDescriptor {
	if f.HasOptionalKeyword() {
		return nil
	}
	return f.ContainingOneof()
}

// membersOf returns the members of a message in declaration order.
func membersOf(m protoreflect.MessageDescriptor) []fieldGroup {
	var all []fieldGroup
	for _, f := range list(m.Fields()) {
		if o := oneof(f); o == nil {
			all = append(all, fieldGroup{f})
		} else if o.Fields().Get(0).Number() == f.Number() {
			all = append(all, list(o.Fields()))
		}
	}
	return all
}

// sortedMembers sorts members. Those that declare a message stay in their order.
func sortedMembers(members []fieldGroup) []fieldGroup {
	var free, declaring []fieldGroup
	for _, m := range members {
		if slices.ContainsFunc(m, func(f protoreflect.FieldDescriptor) bool { return f.IsMap() || group(f) }) {
			declaring = append(declaring, m)
			continue
		}
		slices.SortFunc(m, func(a, b protoreflect.FieldDescriptor) int { return cmp.Compare(a.Number(), b.Number()) })
		free = append(free, m)
	}
	slices.SortFunc(free, func(a, b fieldGroup) int { return cmp.Compare(a[0].Number(), b[0].Number()) })
	all := make([]fieldGroup, 0, len(members))
	for _, d := range declaring {
		n := 0
		for n < len(free) && free[n][0].Number() < d[0].Number() {
			n++
		}
		all = append(append(all, free[:n]...), d)
		free = free[n:]
	}
	return append(all, free...)
}

func (w *writer) members(members []fieldGroup) {
	for _, m := range members {
		o := oneof(m[0])
		if o == nil {
			w.field(m[0])
			continue
		}
		w.block("oneof "+string(o.Name()), func() {
			w.optionLines(o, o.Parent())
			for _, f := range m {
				w.field(f)
			}
		})
	}
}

// group reports whether a field is a group, which implicitly declares its message. In editions, any
// message field can have the same encoding.
func group(f protoreflect.FieldDescriptor) bool {
	return f.Kind() == protoreflect.GroupKind && f.ParentFile().Syntax() == protoreflect.Proto2
}

func (w *writer) field(f protoreflect.FieldDescriptor) {
	name, kind := string(f.Name()), w.kind(f, f.Parent())
	if group(f) {
		name, kind = string(f.Message().Name()), "group"
	}
	if l := label(f); l != "" {
		kind = l + " " + kind
	}
	text := fmt.Sprintf("%s %s = %d%s", kind, name, f.Number(), inBrackets(w.fieldOptions(f)))
	if group(f) {
		w.block(text, func() { w.message(f.Message()) })
	} else {
		w.line("%s;", text)
	}
}

// label returns the label before a field's type, or "" if it needs none.
func label(f protoreflect.FieldDescriptor) string {
	switch {
	case f.IsMap() || oneof(f) != nil:
		return ""
	case f.Cardinality() == protoreflect.Repeated || f.ParentFile().Syntax() == protoreflect.Proto2:
		return f.Cardinality().String()
	case f.HasOptionalKeyword():
		return "optional"
	}
	return ""
}

// kind returns the name of a field's type within a scope.
func (w *writer) kind(f protoreflect.FieldDescriptor, in protoreflect.Descriptor) string {
	switch {
	case f.IsMap():
		return fmt.Sprintf("map<%s, %s>", f.MapKey().Kind(), w.kind(f.MapValue(), in))
	case f.Message() != nil:
		return w.name(f.Message(), in)
	case f.Enum() != nil:
		return w.name(f.Enum(), in)
	}
	return f.Kind().String()
}

// words are keywords, which cannot start the name of a field's type.
var words = strings.Fields(`bool bytes double enum extend extensions fixed32 fixed64 float group int32 int64 map
	message oneof option optional repeated required reserved sfixed32 sfixed64 sint32 sint64 stream string uint32 uint64`)

// name returns the shortest name for d within a scope that no closer declaration shadows.
func (w *writer) name(d, in protoreflect.Descriptor) string {
	full := d.FullName()
	for outer := in.FullName(); ; outer = outer.Parent() {
		rest, ok := string(full), true
		if outer != "" {
			rest, ok = strings.CutPrefix(rest, string(outer)+".")
		}
		if !ok {
			continue
		}
		first, _, _ := strings.Cut(rest, ".")
		if slices.Contains(words, first) {
			return "." + string(full)
		}
		for nearer := in.FullName(); nearer != outer; nearer = nearer.Parent() {
			if w.declared(nearer.Append(protoreflect.Name(first))) {
				return "." + string(full)
			}
		}
		return rest
	}
}

func (w *writer) enum(e protoreflect.EnumDescriptor) {
	w.optionLines(e, e.Parent())
	reserve(w, list(e.ReservedRanges()), 0, list(e.ReservedNames()))
	values := list(e.Values())
	if w.order == sorted {
		// The first value is the default. Among values with the same number, the first provides the name.
		slices.SortStableFunc(values[1:], func(a, b protoreflect.EnumValueDescriptor) int { return cmp.Compare(a.Number(), b.Number()) })
	}
	for _, v := range values {
		w.line("%s = %d%s;", v.Name(), v.Number(), inBrackets(w.optionList(v.Options(), e.Parent())))
	}
}

// reserve writes the reserved ranges and names. past is 1 for field ranges, whose end is exclusive.
func reserve[N ~int32](w *writer, ranges [][2]N, past N, names []protoreflect.Name) {
	if w.order == sorted {
		slices.SortFunc(ranges, func(a, b [2]N) int { return cmp.Compare(a[0], b[0]) })
		slices.Sort(names)
	}
	var all []string
	for _, r := range ranges {
		all = append(all, numbers(r[0], r[1]-past))
	}
	if len(all) > 0 {
		w.line("reserved %s;", strings.Join(all, ", "))
	}
	all = nil
	for _, n := range names {
		if w.file.Syntax() != protoreflect.Editions {
			n = protoreflect.Name(quoted([]byte(n)))
		}
		all = append(all, string(n))
	}
	if len(all) > 0 {
		w.line("reserved %s;", strings.Join(all, ", "))
	}
}

// numbers formats an inclusive range.
func numbers[N ~int32](first, last N) string {
	if first == last {
		return fmt.Sprint(first)
	}
	return fmt.Sprintf("%d to %d", first, last)
}

func (w *writer) service(s protoreflect.ServiceDescriptor) {
	w.block("service "+string(s.Name()), func() {
		w.optionLines(s, s.Parent())
		for _, m := range list(s.Methods()) {
			head := fmt.Sprintf("rpc %s (%s%s) returns (%s%s)", m.Name(),
				streamed(m.IsStreamingClient()), w.name(m.Input(), s), streamed(m.IsStreamingServer()), w.name(m.Output(), s))
			if lines := w.optionList(m.Options(), s); len(lines) == 0 {
				w.line("%s;", head)
			} else {
				w.block(head, func() { w.optionLines(m, s) })
			}
		}
	})
}

func streamed(yes bool) string {
	if yes {
		return "stream "
	}
	return ""
}

package protobuf

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/linker"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// elementOrder selects how to arrange elements whose order does not matter.
type elementOrder int

const (
	inOrder elementOrder = iota // as they are declared
	sorted
)

// writer writes a file as text.
type writer struct {
	strings.Builder
	file     linker.File
	options  proto.UnmarshalOptions // resolves the extensions visible to the file
	declared func(protoreflect.FullName) bool
	order    elementOrder
	depth    int
	// optionBytes counts the names in options before they are formatted.
	optionBytes int
}

// write formats a file as text, independent of its original layout. declared reports which names
// exist, so that types can use short names. Messages, including maps and groups, keep their order,
// because records identify a message by its indexes.
func write(file linker.File, edition descriptorpb.Edition, declared func(protoreflect.FullName) bool, o elementOrder) (string, error) {
	seen := extensions{linker.ResolverFromFile(file), map[extension]protoreflect.ExtensionType{}}
	w := &writer{
		file:     file,
		options:  proto.UnmarshalOptions{Resolver: seen, AllowPartial: true, RecursionLimit: decodedDepthMax},
		declared: declared,
		order:    o,
	}
	if file.Syntax() == protoreflect.Editions {
		w.line(`edition = "%s";`, strings.TrimPrefix(edition.String(), "EDITION_"))
	} else {
		w.line(`syntax = "%s";`, file.Syntax())
	}
	if file.Package() != "" {
		w.line("\npackage %s;", file.Package())
	}
	w.imports()
	w.optionLines(file, file)
	w.types(file, nil)
	for _, s := range list(file.Services()) {
		w.service(s)
	}
	if w.full() {
		return "", fmt.Errorf("more than %d bytes when written without abbreviations: split the schema into several", textBytesMax)
	}
	return w.String(), nil
}

// list converts a descriptor list to a slice.
func list[D any](l interface {
	Len() int
	Get(int) D
}) []D {
	all := make([]D, l.Len())
	for i := range all {
		all[i] = l.Get(i)
	}
	return all
}

func (w *writer) full() bool { return max(w.Len(), w.optionBytes) > textBytesMax }

func (w *writer) line(format string, args ...any) {
	if !w.full() {
		for range w.depth {
			w.WriteString("  ")
		}
		fmt.Fprintf(w, format+"\n", args...)
	}
}

// block writes a header, followed by a body in braces.
func (w *writer) block(head string, body func()) {
	if w.depth == 0 {
		w.WriteByte('\n')
	}
	w.line("%s {", head)
	w.depth++
	body()
	w.depth--
	w.line("}")
}

func (w *writer) imports() {
	all := list(w.file.Imports())
	if w.order == sorted {
		slices.SortFunc(all, func(a, b protoreflect.FileImport) int { return cmp.Compare(a.Path(), b.Path()) })
	}
	for i, f := range all {
		if i == 0 {
			w.WriteByte('\n')
		}
		how := ""
		if f.IsPublic {
			how = "public "
		}
		w.line("import %s%s;", how, quoted([]byte(f.Path())))
	}
}

// scope is a file or message in which types are declared.
type scope interface {
	protoreflect.Descriptor
	Messages() protoreflect.MessageDescriptors
	Enums() protoreflect.EnumDescriptors
	Extensions() protoreflect.ExtensionDescriptors
}

// declaring returns the fields of a scope that implicitly declare a message (maps and groups), by
// the name of that message.
func declaring(s scope) map[protoreflect.FullName]protoreflect.FieldDescriptor {
	fields := list(s.Extensions())
	if m, ok := s.(protoreflect.MessageDescriptor); ok {
		fields = append(fields, list(m.Fields())...)
	}
	all := map[protoreflect.FullName]protoreflect.FieldDescriptor{}
	for _, f := range fields {
		if f.IsMap() || group(f) {
			all[f.Message().FullName()] = f
		}
	}
	return all
}

// types writes the contents of a scope, including the fields of a message. A map or group
// implicitly declares a message, so its field must be written at that message's position.
func (w *writer) types(s scope, members []fieldGroup) {
	fields := declaring(s)
	for _, m := range list(s.Messages()) {
		switch f := fields[m.FullName()]; {
		case f == nil:
			w.block("message "+string(m.Name()), func() { w.message(m) })
		case f.IsExtension():
			w.extend(f)
		default:
			n := 1 + slices.IndexFunc(members, func(m fieldGroup) bool { return slices.Contains(m, f) })
			w.members(members[:n])
			members = members[n:]
		}
	}
	w.members(members)
	for _, e := range list(s.Enums()) {
		w.block("enum "+string(e.Name()), func() { w.enum(e) })
	}
	for _, x := range list(s.Extensions()) {
		if !group(x) {
			w.extend(x)
		}
	}
}

func (w *writer) extend(x protoreflect.FieldDescriptor) {
	w.block("extend "+w.name(x.ContainingMessage(), x.Parent()), func() { w.field(x) })
}

func (w *writer) message(m protoreflect.MessageDescriptor) {
	w.optionLines(m, m.Parent())
	w.extensions(m)
	reserve(w, list(m.ReservedRanges()), 1, list(m.ReservedNames()))
	members := membersOf(m)
	if w.order == sorted {
		members = sortedMembers(members)
	}
	w.types(m, members)
}

func (w *writer) extensions(m protoreflect.MessageDescriptor) {
	ranges := make([]int, m.ExtensionRanges().Len())
	for i := range ranges {
		ranges[i] = i
	}
	if w.order == sorted {
		slices.SortFunc(ranges, func(a, b int) int {
			return cmp.Compare(m.ExtensionRanges().Get(a)[0], m.ExtensionRanges().Get(b)[0])
		})
	}
	for _, i := range ranges {
		r := m.ExtensionRanges().Get(i)
		w.line("extensions %s%s;", numbers(r[0], r[1]-1), inBrackets(w.optionList(m.ExtensionRangeOptions(i), m)))
	}
}

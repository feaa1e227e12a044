package protobuf

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/walk"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// Limits on a schema. A short text can expand to full names or import paths that are many times as
// long. Without these limits, one schema could use all memory, or a core for minutes.
const (
	nestingMax   = 100       // nested braces; protoc allows 32 nested messages
	namePartsMax = 100       // of a.b.c
	columnsMax   = 512 << 20 // sum of the columns of statements and strings; computing one scans its line
	nameBytesMax = 16 << 20  // of all full names, with those of the references
	rangesMax    = 100       // extension ranges per message; each extension is checked against all
	oneofWorkMax = 64 << 20  // fields times oneofs of a message, including proto3 optional fields
	importsMax   = 1000      // import paths, see checkImports
	lookupsMax   = 512 << 20 // name lookups times the square of the visible files, which are in a list
	optionsMax   = 512 << 20 // custom options times the visible types, which are searched for each
	textBytesMax = 8 << 20   // of a schema written without abbreviations, and of all files together

	fullNameBytesMax    = 1024      // of one name with its package and the messages around it
	marksMax            = 300_000   // punctuation marks in all files; a plain field has two
	rangeOptionBytesMax = 256 << 10 // options of extension ranges, which are copied for each range
)

// totalSize measures a schema together with its references.
type totalSize struct {
	textBytes, marks       int
	nameBytes, longestName int
	rangeOptionBytes       int
}

// memoryBytes estimates the memory of the linked files. A field takes about 800 bytes, and an
// option of a few bytes can be a message.
func (t *totalSize) memoryBytes() int {
	return 400*t.marks + 2*t.nameBytes + 2*t.textBytes + 100*t.rangeOptionBytes
}

// addName counts the full name of a declaration or package.
func (t *totalSize) addName(name string) error {
	if len(name) > fullNameBytesMax {
		return fmt.Errorf("the full name %.100s… has more than %d bytes: use shorter names or fewer levels", name, fullNameBytesMax)
	}
	t.longestName = max(t.longestName, len(name))
	return t.addNameBytes(len(name))
}

func (t *totalSize) addNameBytes(n int) error {
	if t.nameBytes += n; t.nameBytes > nameBytesMax {
		return fmt.Errorf("the full names in the schema and its references have more than %d bytes: use shorter names or fewer levels", nameBytesMax)
	}
	return nil
}

// checkText rejects text that is nested too deeply for the recursive parser, or that would be slow
// to parse. It returns the number of bracketed names, an upper bound on the custom options.
func (t *totalSize) checkText(text string) (bracketed int, err error) {
	depth, parts, line, columns := 0, 0, 0, 0
	for i := 0; i < len(text); i++ {
		if strings.IndexByte(";,.:={<", text[i]) >= 0 {
			t.marks++
		}
		switch text[i] {
		case '(':
			bracketed++
		case '{', '[', '<':
			if text[i] == '[' {
				bracketed++
			}
			depth++
			parts = 0
			if depth > nestingMax {
				return 0, fmt.Errorf("more than %d levels of braces: reduce the nesting of messages and options", nestingMax)
			}
		case '}', ']', '>':
			depth = max(0, depth-1)
			parts = 0
		case '.':
			parts++
			if parts > namePartsMax {
				return 0, fmt.Errorf("a name of more than %d parts: use shorter package names and option paths", namePartsMax)
			}
		case ',', ':', '=':
			parts = 0
		case ';':
			parts = 0
			columns += i - line
		case '\n':
			line = i
		case '"', '\'':
			columns += i - line
			i = skipString(text, i)
		case '/':
			i = skipComment(text, i)
		}
		if columns > columnsMax {
			return 0, errors.New("long lines contain too many statements or strings: break them into shorter lines")
		}
	}
	if t.textBytes += len(text); t.textBytes > textBytesMax || t.marks > marksMax {
		return 0, fmt.Errorf("the schema and its references have more than %d bytes or %d punctuation marks: remove unused messages and imports",
			textBytesMax, marksMax)
	}
	return bracketed, nil
}

// skipString returns the end of the string literal that starts at i.
func skipString(text string, i int) int {
	quote := text[i]
	for i++; i < len(text) && text[i] != quote; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return i
}

// skipComment returns the end of the comment that starts at i, or i if no comment starts there.
func skipComment(text string, i int) int {
	var length int
	switch after := text[i+1:]; {
	case strings.HasPrefix(after, "/"):
		length = strings.IndexByte(after, '\n') // which ends the line too
	case strings.HasPrefix(after, "*"):
		length = strings.Index(after[1:], "*/") + 3
		if length < 3 {
			length = -1
		}
	}
	if length < 0 {
		return len(text)
	}
	return i + length
}

// linkCost is the cost that a file adds to linking the files that import it.
type linkCost struct {
	ways  int // import paths to the file and its public imports
	types int // messages and extensions on all these paths
}

// checkSize limits the costs that grow quadratically with the text. It returns the number of types
// in a file, and the number of name lookups that it causes in each visible file.
func (t *totalSize) checkSize(file *descriptorpb.FileDescriptorProto) (types, lookups int, err error) {
	if err := t.addName(file.GetPackage()); err != nil {
		return 0, 0, err
	}
	uses, oneofs := 0, 0
	err = walk.DescriptorProtos(file, func(name protoreflect.FullName, d proto.Message) error {
		if err := t.addName(string(name)); err != nil {
			return err
		}
		scopes := 1 + strings.Count(string(name), ".")
		switch d := d.(type) {
		case *descriptorpb.FieldDescriptorProto:
			if d.TypeName != nil {
				uses++
			}
			if d.Extendee != nil {
				uses++
				types++
				lookups += scopes
			}
			if strings.HasPrefix(d.GetTypeName(), ".") {
				lookups++
			} else if d.TypeName != nil {
				lookups += scopes
			}
		case *descriptorpb.MethodDescriptorProto:
			uses += 2
			lookups += 2 * scopes
		case *descriptorpb.DescriptorProto:
			types++
			if len(d.GetExtensionRange()) > rangesMax {
				return fmt.Errorf("message %s has more than %d ranges of extensions: join some of them", name, rangesMax)
			}
			for _, r := range d.GetExtensionRange() {
				if t.rangeOptionBytes += proto.Size(r.GetOptions()); t.rangeOptionBytes > rangeOptionBytesMax {
					return fmt.Errorf("the options of all ranges of extensions have more than %d bytes: remove some from message %s", rangeOptionBytesMax, name)
				}
			}
			if oneofs += len(d.GetField()) * len(d.GetOneofDecl()); oneofs > oneofWorkMax {
				return fmt.Errorf("message %s has too many optional fields or oneofs: split it into several messages", name)
			}
		}
		return nil
	})
	if err != nil {
		return 0, 0, err
	}
	// The linker copies the full name of a type for each use. The names are not resolved yet.
	return types, lookups, t.addNameBytes(uses * t.longestName)
}

// checkImports limits the number of import paths. The linker searches each path for a name, and the
// paths double with every level at which files import two others publicly. bracketed is the result
// of checkText.
func (f *fileSet) checkImports(name string, file *descriptorpb.FileDescriptorProto, bracketed int) error {
	types, lookups, err := f.total.checkSize(file)
	if err != nil {
		return err
	}
	all := linkCost{1, types}
	public := all
	for i, path := range file.GetDependency() {
		s := f.sizes[path]
		all = linkCost{all.ways + s.ways, all.types + s.types}
		if slices.Contains(file.GetPublicDependency(), int32(i)) {
			public = linkCost{public.ways + s.ways, public.types + s.types}
		}
		if all.ways > importsMax {
			return fmt.Errorf("imports lead to other files in more than %d ways: import fewer files, or fewer of them publicly", importsMax)
		}
	}
	if all.ways*all.ways*(lookups+bracketed) > lookupsMax || all.types*bracketed > optionsMax {
		return errors.New("too many fields and options for this number of imports: split the schema into several, each with the imports that it needs")
	}
	f.sizes[name] = public
	return nil
}

package protobuf

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/reporter"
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
	columnsMax   = 512 << 20 // sum of the columns in all files; computing one scans its line
	nameBytesMax = 16 << 20  // of all full names, with those of the references
	rangesMax    = 100       // extension ranges per message; each extension is checked against all
	oneofWorkMax = 64 << 20  // fields times oneofs of a message, including proto3 optional fields
	importsMax   = 1000      // import paths, see checkImports
	textBytesMax = 8 << 20   // of a schema written without abbreviations, and of all files together

	fullNameBytesMax    = 1024      // of one name with its package and the messages around it
	oneofFieldsMax      = 2000      // setting one field of a value clears each of the others
	marksMax            = 300_000   // punctuation marks in all files; a plain field has two
	rangeOptionBytesMax = 256 << 10 // options of extension ranges, which are copied for each range
)

// totalSize measures a schema together with its references.
type totalSize struct {
	textBytes, marks       int
	nameBytes, longestName int
	rangeOptionBytes       int
	columns, lookups       int
	optionValues, steps    int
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
	depth, parts, line, widest := 0, 0, 0, 0
	reserved := false // inside such a statement, whose names each get a column
	for i := 0; i < len(text); i++ {
		// A warning about a declaration computes the column of any earlier one.
		if text[i] > ' ' {
			widest = max(widest, i-line)
		}
		reserved = reserved && text[i] != ';' || strings.HasPrefix(text[i:], "reserved")
		if text[i] == ';' || text[i] == '{' || text[i] == ',' && reserved {
			t.columns += widest
		}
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
		case ',', ':', '=', ';':
			parts = 0
		case '\n':
			line = i
		case '"', '\'':
			t.columns += i - line
			i = skipString(text, i)
		case '/':
			t.columns += 4 * (i - line) // of both ends of a comment, and of the tokens around it
			end := skipComment(text, i)
			if n := strings.LastIndexByte(text[i:end], '\n'); n >= 0 {
				line = i + n
			}
			i = end
		}
		if t.columns > columnsMax {
			return 0, errors.New("long lines contain too many statements, strings or comments: break them into shorter lines")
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
			return checkOneofs(name, d)
		}
		return nil
	})
	if err != nil {
		return 0, 0, err
	}
	// The linker copies the full name of a type for each use. The names are not resolved yet.
	return types, lookups, t.addNameBytes(uses * t.longestName)
}

// checkFieldNames rejects fields of one message that have the same name. The library
// first searches a free name for the oneof of each optional one, which takes cubic time.
func checkFieldNames(file *ast.FileNode, element ast.CompositeNode) error {
	seen := map[string]bool{}
	for _, child := range element.Children() {
		switch child := child.(type) {
		case *ast.FieldNode:
			if seen[child.Name.Val] {
				return reporter.Errorf(file.NodeInfo(child.Name), "field %.100s is already defined: rename one of the two", child.Name.Val)
			}
			seen[child.Name.Val] = true
		case ast.CompositeNode:
			if err := checkFieldNames(file, child); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkOneofs limits the fields in each oneof of a message.
func checkOneofs(name protoreflect.FullName, m *descriptorpb.DescriptorProto) error {
	sizes := map[int32]int{}
	for _, field := range m.GetField() {
		if field.OneofIndex == nil {
			continue
		}
		if sizes[field.GetOneofIndex()]++; sizes[field.GetOneofIndex()] > oneofFieldsMax {
			return fmt.Errorf("a oneof of message %s has more than %d fields: move some into a message of their own", name, oneofFieldsMax)
		}
	}
	return nil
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
	f.sizes[name], f.visible[name] = public, all
	f.total.lookups += lookups
	// A lookup finds each visible file in a list. It tries an option in each parent package.
	lookups += bracketed * (1 + strings.Count(file.GetPackage(), "."))
	return f.total.spend(all.ways * all.ways * lookups)
}

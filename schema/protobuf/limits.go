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

// Limits of what a schema may hold. A short text can name things whose full names, or
// whose ways through the imports, are many times as long: without these one schema could
// take all memory, or a core for minutes.
const (
	nestingMax   = 100       // braces in braces; protoc takes 32 messages in each other
	namePartsMax = 100       // of a.b.c
	columnsMax   = 512 << 20 // of statements and strings: to say where one is, its line is read up to there
	nameBytesMax = 16 << 20  // of all full names in a file
	rangesMax    = 100       // of extensions in a message, which each extension is held against
	oneofWorkMax = 64 << 20  // fields of a message times its oneofs, optional fields of proto3 among them
	importsMax   = 1000      // ways to a file, see checkImports
	lookupsMax   = 512 << 20 // of names times the square of the files in sight, which are in a list
	optionsMax   = 512 << 20 // custom options times the types in sight, among which each is looked for
	textBytesMax = 8 << 20   // of a schema written without abbreviations
)

// checkText refuses text that nests too deep for what reads it recursively, or that would
// take long to read. It returns how many names are in brackets: custom options at the most.
func checkText(text string) (bracketed int, err error) {
	depth, parts, line, columns := 0, 0, 0, 0
	for i := 0; i < len(text); i++ {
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
	return bracketed, nil
}

// skipString is where the string literal that begins at i ends.
func skipString(text string, i int) int {
	quote := text[i]
	for i++; i < len(text) && text[i] != quote; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return i
}

// skipComment is where the comment that begins at i ends, i itself if none does.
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

// size is what a file adds to the reading of those that import it.
type size struct {
	ways  int // that lead to itself and to what it imports publicly
	types int // on all of them: messages and extensions
}

// checkSize bounds what grows with the square of a text. It returns how many types a file
// has, and how often it has others looked for in each file in sight.
func checkSize(file *descriptorpb.FileDescriptorProto) (types, lookups int, err error) {
	names, oneofs := 0, 0
	err = walk.DescriptorProtos(file, func(name protoreflect.FullName, d proto.Message) error {
		if names += len(name); names > nameBytesMax {
			return fmt.Errorf("the full names of all messages and fields have more than %d bytes: use shorter names or fewer levels", nameBytesMax)
		}
		scopes := 1 + strings.Count(string(name), ".")
		switch d := d.(type) {
		case *descriptorpb.FieldDescriptorProto:
			if d.Extendee != nil {
				types++
				lookups += scopes
			}
			if strings.HasPrefix(d.GetTypeName(), ".") {
				lookups++
			} else if d.TypeName != nil {
				lookups += scopes
			}
		case *descriptorpb.MethodDescriptorProto:
			lookups += 2 * scopes
		case *descriptorpb.DescriptorProto:
			types++
			if len(d.GetExtensionRange()) > rangesMax {
				return fmt.Errorf("message %s has more than %d ranges of extensions: join some of them", name, rangesMax)
			}
			if oneofs += len(d.GetField()) * len(d.GetOneofDecl()); oneofs > oneofWorkMax {
				return fmt.Errorf("message %s has too many optional fields or oneofs: split it into several messages", name)
			}
		}
		return nil
	})
	return types, lookups, err
}

// checkImports bounds the ways that lead to other files. A name is looked for along each
// of them, and where files import two others publicly that do the same, they double with
// every level. Bracketed is of checkText.
func (f *files) checkImports(name string, file *descriptorpb.FileDescriptorProto, bracketed int) error {
	types, lookups, err := checkSize(file)
	if err != nil {
		return err
	}
	all := size{1, types}
	public := all
	for i, path := range file.GetDependency() {
		s := f.sizes[path]
		all = size{all.ways + s.ways, all.types + s.types}
		if slices.Contains(file.GetPublicDependency(), int32(i)) {
			public = size{public.ways + s.ways, public.types + s.types}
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

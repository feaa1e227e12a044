package protobuf

import (
	"embed"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/options"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"tidewater/schema/language"
)

// schemaName is the file name of the schema itself.
const schemaName = "(this schema)"

// known holds the files that come with Confluent's serializers. Like google/protobuf, they can be
// imported without a reference.
//
//go:embed known
var known embed.FS

// fileSet has a schema and all that it imports, by name.
type fileSet struct {
	linked   map[string]linker.File
	sizes    map[string]linkCost
	visible  map[string]linkCost                // the file with all its imports
	packages map[protoreflect.FullName]struct{} // including parent packages
	symbols  linker.Symbols
	total    totalSize

	optionTypes optionTypes
}

// link reads a schema with its references.
func link(text string, references []language.Source) (linker.Result, *fileSet, error) {
	f := &fileSet{
		linked:   map[string]linker.File{},
		sizes:    map[string]linkCost{},
		visible:  map[string]linkCost{},
		packages: map[protoreflect.FullName]struct{}{},

		optionTypes: optionTypes{reached: map[protoreflect.FullName]bool{}},
	}
	for _, r := range references {
		// Some clients register google/protobuf/timestamp.proto and the like too.
		file, err := f.find(r.Name)
		if file == nil && err == nil {
			file, err = f.add(r.Name, r.Text)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("reference %q: %w", r.Name, err)
		}
		f.linked[r.Name] = file
	}
	file, err := f.add(schemaName, text)
	return file, f, err
}

// find returns the file with that name, or nil if there is none.
func (f *fileSet) find(name string) (linker.File, error) {
	if file := f.linked[name]; file != nil {
		return file, nil
	}
	var file linker.File
	if text, err := known.ReadFile("known/" + name); err == nil {
		if file, err = f.add(name, string(text)); err != nil {
			return nil, err
		}
	} else {
		found, err := protocompile.WithStandardImports(protocompile.CompositeResolver(nil)).FindFileByPath(name)
		if err != nil {
			return nil, nil
		}
		if file, err = linker.NewFileRecursive(found.Desc); err != nil {
			return nil, err
		}
		f.sizes[name] = linkCost{1, 100} // descriptor.proto has the most
	}
	f.linked[name] = file
	f.packaged(file.Package())
	return file, nil
}

// packaged records a package and its parent packages.
func (f *fileSet) packaged(name protoreflect.FullName) {
	for ; name != ""; name = name.Parent() {
		f.packages[name] = struct{}{}
	}
}

// declared reports whether any of the files declares a name.
func (f *fileSet) declared(name protoreflect.FullName) bool {
	_, ok := f.packages[name]
	return ok || f.symbols.Lookup(name) != nil
}

// add parses and links one file whose imports are already available.
func (f *fileSet) add(name, text string) (linker.Result, error) {
	if encoded(text) {
		var err error
		if text, err = f.decode(name, text); err != nil {
			return nil, err
		}
	}
	bracketed, err := f.total.checkText(text)
	if err != nil {
		return nil, err
	}
	h := reporter.NewHandler(nil)
	node, err := parser.Parse(name, strings.NewReader(text), h)
	if err != nil {
		return nil, positioned(err)
	}
	if f.lacksMetaImport(node) {
		// At the end, so that the positions in errors stay those of the client's text.
		if node, err = parser.Parse(name, strings.NewReader(text+"\nimport \""+metaFile+"\";"), h); err != nil {
			return nil, positioned(err)
		}
	}
	// Check the sizes before the library validates the file, which is slow if they exceed the limits.
	if err := checkFieldNames(node, node); err != nil {
		return nil, positioned(err)
	}
	counted, err := f.total.checkOptionText(node)
	if err != nil {
		return nil, err
	}
	parsed, err := parser.ResultFromAST(node, false, h)
	if err != nil {
		return nil, positioned(err)
	}
	imports, err := f.imports(name, parsed.FileDescriptorProto(), bracketed)
	if err != nil {
		return nil, err
	}
	if parsed, err = parser.ResultFromAST(node, true, h); err != nil {
		return nil, positioned(err)
	}
	file, err := linker.Link(parsed, imports, &f.symbols, h)
	if err != nil {
		return nil, positioned(err)
	}
	if err := f.checkOptionTypes(file, counted); err != nil {
		return nil, err
	}
	if _, err := options.InterpretOptions(file, h); err != nil {
		return nil, positioned(err)
	}
	if err := file.ValidateOptions(h, &f.symbols); err != nil {
		return nil, positioned(err)
	}
	if err := checkWellKnown(file); err != nil {
		return nil, err
	}
	file.RemoveAST()
	f.packaged(file.Package())
	return file, nil
}

// metaFile declares the options with which Confluent's tools annotate a schema.
const metaFile = "confluent/meta.proto"

// lacksMetaImport reports whether a file uses the options of metaFile and does not import it.
// Confluent's registry accepts that, and Connect's ProtobufConverter writes such files.
func (f *fileSet) lacksMetaImport(file *ast.FileNode) bool {
	if f.linked[metaFile] == nil && f.declared("confluent.field_meta") {
		return false // a reference declares them under another name
	}
	uses, has := false, false
	_ = ast.Walk(file, &ast.SimpleVisitor{ // the visitors return no errors
		DoVisitImportNode: func(n *ast.ImportNode) error {
			has = has || n.Name.AsString() == metaFile
			return nil
		},
		DoVisitPackageNode: func(n *ast.PackageNode) error {
			has = has || n.Name.AsIdentifier() == "confluent"
			return nil
		},
		DoVisitFieldReferenceNode: func(n *ast.FieldReferenceNode) error {
			name := strings.TrimPrefix(string(n.Name.AsIdentifier()), ".")
			uses = uses || n.IsExtension() && strings.HasPrefix(name, "confluent.") && strings.HasSuffix(name, "_meta")
			return nil
		},
	})
	return uses && !has
}

// imports resolves a file's imports and checks the limits.
func (f *fileSet) imports(name string, file *descriptorpb.FileDescriptorProto, bracketed int) (linker.Files, error) {
	var all linker.Files
	for _, path := range file.GetDependency() {
		i, err := f.find(path)
		if err != nil {
			return nil, err
		}
		if i == nil {
			return nil, fmt.Errorf("imports %q, which was not found: register that file, and name it %q in the references of this one", path, path)
		}
		all = append(all, i)
	}
	return all, f.checkImports(name, file, bracketed)
}

// encoded reports whether text is base64. A .proto file has at least a semicolon or a brace.
func encoded(text string) bool {
	return text != "" && strings.IndexFunc(text, func(r rune) bool {
		letter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
		return !letter && r != '+' && r != '/' && r != '='
	}) < 0
}

// decode converts a serialized FileDescriptorProto to .proto text.
func (f *fileSet) decode(name, encoded string) (string, error) {
	raw, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return "", errors.New("neither the text of a .proto file nor a serialized FileDescriptorProto in base64")
	}
	if countParts(raw, 0) > serializedPartsMax {
		return "", fmt.Errorf("the FileDescriptorProto has more than %d strings and messages: remove its source info or unused messages", serializedPartsMax)
	}
	d := &descriptorpb.FileDescriptorProto{}
	// Leave extension options as bytes, because this program may have registered other extensions with
	// the same numbers.
	o := proto.UnmarshalOptions{RecursionLimit: nestingMax, Resolver: (*protoregistry.Types)(nil)}
	if err := o.Unmarshal(raw, d); err != nil {
		return "", fmt.Errorf("the base64 data is not a serialized FileDescriptorProto: %w", err)
	}
	before := f.total
	imports, err := f.imports(name, d, 0)
	if err != nil {
		return "", err
	}
	// FindDescriptorByName tries each file.
	if err := f.total.spend(slowSteps * len(f.linked) * (f.total.lookups - before.lookups)); err != nil {
		return "", err
	}
	d.Name = &name
	file, err := protodesc.NewFile(d, f)
	if err != nil {
		return "", fmt.Errorf("invalid FileDescriptorProto: %w", err)
	}
	if err := f.checkOptionTypes(file, serializedOptions(file)); err != nil {
		return "", err
	}
	before.steps = f.total.steps
	f.total = before // add counts the size of the file again, as text
	linked, err := linker.NewFile(file, imports)
	if err != nil {
		return "", err
	}
	// The file's declarations are not in the symbol table yet, so write all names fully qualified.
	return write(linked, d.GetEdition(), func(protoreflect.FullName) bool { return true }, inOrder)
}

// FindFileByPath implements protodesc.Resolver.
func (f *fileSet) FindFileByPath(path string) (protoreflect.FileDescriptor, error) {
	if file := f.linked[path]; file != nil {
		return file, nil
	}
	return nil, protoregistry.NotFound
}

// FindDescriptorByName implements protodesc.Resolver.
func (f *fileSet) FindDescriptorByName(name protoreflect.FullName) (protoreflect.Descriptor, error) {
	for _, file := range f.linked {
		if d := file.FindDescriptorByName(name); d != nil {
			return d, nil
		}
	}
	return nil, protoregistry.NotFound
}

// positioned adds the line and column to an error.
func positioned(err error) error {
	if at, ok := errors.AsType[reporter.ErrorWithPos](err); ok {
		if p := at.GetPosition(); p.Line > 0 {
			return fmt.Errorf("line %d, column %d: %w", p.Line, p.Col, at.Unwrap())
		}
		return at.Unwrap()
	}
	return err
}

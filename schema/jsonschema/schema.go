// Package jsonschema is the JSON Schema language of the schema registry: drafts 4, 6, 7,
// 2019-09 and 2020-12. A text without $schema is of draft 7.
//
// Parse validates a schema and resolves its references among those passed in; it never loads
// anything else. CanRead compares two schemas keyword by keyword (see comparison). Both use bounded
// time and memory for any input.
package jsonschema

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"

	"tidewater/schema/language"
)

// rootURL is the base URL of the schema during compilation. Relative references resolve against it,
// and no reference name resolves to it. It is removed from error messages.
const rootURL = "registry:///"

// schema is a parsed schema.
type schema struct {
	canonical string
	normal    string
	root      *compiled.Schema
}

// Parse reads a text, with the references that its $ref keywords name.
func Parse(text string, references []language.Source) (language.Schema, error) {
	compiler := compiled.NewCompiler()
	compiler.UseRegexpEngine((&patternCheck{read: map[string]bool{}}).compile)
	root, doc, err := compile(compiler, text, references, &compileCost{})
	if err != nil {
		return nil, err
	}
	canonical, err := compact(text)
	if err != nil {
		return nil, fmt.Errorf("the JSON schema %w", err)
	}
	return &schema{canonical: canonical, normal: normalize(doc), root: root}, nil
}

// compile returns a text as a schema and as JSON. It adds their cost to size.
func compile(compiler *compiled.Compiler, text string, references []language.Source, size *compileCost) (root *compiled.Schema, doc any, err error) {
	if doc, err = decode(text, size); err != nil {
		return nil, nil, fmt.Errorf("the JSON schema %w", err)
	}
	docs := &documents{byName: map[string]any{}, loaded: map[string]bool{}, size: size}
	for _, r := range references {
		if docs.byName[r.Name], err = decode(r.Text, size); err != nil {
			return nil, nil, fmt.Errorf("the JSON schema that is referred to as %q %w", r.Name, err)
		}
	}
	compiler.DefaultDraft(compiled.Draft7)
	compiler.UseLoader(docs)
	if err := compiler.AddResource(rootURL, doc); err != nil {
		return nil, nil, fmt.Errorf("the JSON schema cannot be read: %w", err)
	}
	root, err = compiler.Compile(rootURL)
	if docs.overLimit != nil {
		return nil, nil, fmt.Errorf("the JSON schema %w", docs.overLimit)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("the JSON schema %s", explain(err, doc))
	}
	return root, doc, nil
}

func (s *schema) Canonical() string { return s.canonical }

func (s *schema) Normal() string { return s.normal }

// CanRead follows the rules of Confluent's registry, and is at least as strict for keywords that
// Confluent does not check. See comparison.
func (s *schema) CanRead(written language.Schema) []language.Reason {
	return newComparison().reasons(written.(*schema).root, s.root)
}

// documents are the texts that a schema may refer to.
type documents struct {
	byName    map[string]any
	loaded    map[string]bool
	size      *compileCost
	overLimit error // why Load has refused a document
}

// Load returns the document at an address.
func (d *documents) Load(address string) (any, error) {
	name, ok := d.find(address)
	switch {
	case !ok:
		return nil, errors.New("not among the references")
	case len(address) > addressBytesMax:
		d.overLimit = fmt.Errorf("refers to an address of more than %d bytes: use a shorter $id and $ref", addressBytesMax)
	case d.loaded[name]:
		// Many addresses can end in one name, and the compiler reads the document again for each.
		d.overLimit = d.size.addDocument(d.byName[name])
	}
	d.loaded[name] = true
	return d.byName[name], d.overLimit
}

// find returns the name of a reference. The compiler has resolved the reference against the
// $id of the referring schema, so the name may be only a suffix of the address.
func (d *documents) find(address string) (string, bool) {
	if plain, err := url.PathUnescape(address); err == nil {
		address = plain
	}
	if _, ok := d.byName[address]; ok {
		return address, true
	}
	// The longest path wins. Of "a" and "./a", the first does, whatever the order of the map.
	found, longest := "", 0
	for name := range d.byName {
		path := strings.TrimPrefix(name, "./")
		if (len(path) > longest || len(path) == longest && path == name) && strings.HasSuffix(address, "/"+path) {
			found, longest = name, len(path)
		}
	}
	return found, found != ""
}

// explain converts a compiler error to a message for the client.
func explain(err error, doc any) string {
	var missing *compiled.LoadURLError
	if errors.As(err, &missing) {
		if object, ok := doc.(map[string]any); ok {
			if dialect, ok := object["$schema"].(string); ok && strings.TrimSuffix(dialect, "#") == missing.URL {
				return fmt.Sprintf("has the $schema %q, which is not supported: use %s, or leave it out for draft 7", dialect, compiled.Draft7)
			}
		}
		return fmt.Sprintf("refers to %q, which is not among its references: register that schema, then list it in \"references\" by the name that $ref has",
			strings.TrimPrefix(missing.URL, rootURL))
	}
	var gone *compiled.JSONPointerNotFoundError
	if errors.As(err, &gone) {
		return fmt.Sprintf("refers to %q, which does not exist", strings.TrimPrefix(gone.URL, rootURL))
	}
	var invalid *compiled.SchemaValidationError
	var fault *compiled.ValidationError
	if errors.As(err, &invalid) && errors.As(invalid.Err, &fault) {
		return "is not valid: " + firstFault(fault).Error()
	}
	return "is not valid: " + strings.ReplaceAll(err.Error(), rootURL, "")
}

// firstFault returns the innermost error at the first location, so that the same schema always gets
// the same message.
func firstFault(fault *compiled.ValidationError) *compiled.ValidationError {
	for len(fault.Causes) > 0 {
		fault = slices.MinFunc(fault.Causes, func(a, b *compiled.ValidationError) int {
			return slices.Compare(a.InstanceLocation, b.InstanceLocation)
		})
	}
	return fault
}

// syntaxFault adds the byte offset to a JSON syntax error.
func syntaxFault(err error) error {
	var syntax *json.SyntaxError
	if errors.As(err, &syntax) {
		return fmt.Errorf("is not JSON at byte %d: %w", syntax.Offset, err)
	}
	return fmt.Errorf("is not JSON: %w", err)
}

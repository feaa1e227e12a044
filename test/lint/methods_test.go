package lint

import (
	"go/ast"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// methodsMax is how many methods a type may have. A type with more does several jobs and is too
// large to keep in mind.
const methodsMax = 60

// typeOf returns the type that a function belongs to, or "": its receiver, or else the first
// parameter that points to an exported type of its own package. Such a function is a method in all
// but its syntax.
func typeOf(fn *ast.FuncDecl) string {
	if fn.Recv != nil {
		typ, _, _ := strings.Cut(funcName(fn), ".")
		return typ
	}
	for _, parameter := range fn.Type.Params.List {
		if pointer, ok := parameter.Type.(*ast.StarExpr); ok {
			if name, ok := pointer.X.(*ast.Ident); ok && name.IsExported() {
				return name.Name
			}
		}
	}
	return ""
}

// TestTypesStaySmall shows that no type has more methods than methodsMax. Older types that have are
// listed in testdata/methods.txt with their number, which can only go down.
func TestTypesStaySmall(t *testing.T) {
	methods := map[string]int{}
	walk(t, func(path string, f *ast.File, _ *token.FileSet) {
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && typeOf(fn) != "" {
				methods[filepath.ToSlash(filepath.Dir(path))+"."+typeOf(fn)]++
			}
		}
	})
	text, err := os.ReadFile("testdata/methods.txt")
	if err != nil {
		t.Fatal(err)
	}
	listed := map[string]int{}
	for line := range strings.Lines(string(text)) {
		if name, n, ok := strings.Cut(strings.TrimSpace(line), " "); ok && !strings.HasPrefix(line, "#") {
			if listed[name], err = strconv.Atoi(n); err != nil {
				t.Fatalf("testdata/methods.txt: %v", err)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(methods)) {
		n, most := methods[name], max(listed[name], methodsMax)
		if n > most {
			t.Errorf("%s has %d methods, at most %d: give the new job a type of its own", name, n, most)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(listed)) {
		if n := methods[name]; n < listed[name] {
			t.Errorf("%s has %d methods now: lower its number in testdata/methods.txt, or delete the line at %d or less", name, n, methodsMax)
		}
	}
}

package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// An http.ServeMux does not list its patterns, and no table has the fields of requests. So the
// attacker reads both in the broker's source code, as a real one would.

// port is an HTTP server of the broker.
type port struct {
	name, address string
	packages      []string // that have its routes and requests
}

// ports returns all HTTP servers. A test fails if another package has routes.
func (a *addresses) ports() []port {
	return []port{
		{"admin", a.Admin, []string{"broker/admin", "internal/observe/bundle"}},
		{"console", a.Admin, []string{"console"}},
		{"catalog", a.Catalog, []string{"catalog/server"}},
		{"registry", a.Registry, []string{"schema"}},
		{"proxy", a.Proxy, []string{"proxy", "proxy/internal/consumer"}},
	}
}

// surface is what some packages accept. Each list is sorted.
type surface struct {
	routes     []string // "METHOD /path"
	parameters []string // of queries and forms
	// lists has a JSON document for each list and each map in a request. It has no other field, and one
	// of the placeholders stands for the items.
	lists []string
}

// The placeholders in surface.lists.
const texts, objects, members = "TEXTS", "OBJECTS", "MEMBERS"

var (
	// routePattern matches a pattern of http.ServeMux. A loop may add its method.
	routePattern  = regexp.MustCompile(`^(GET|HEAD|POST|PUT|PATCH|DELETE|) /\S*$`)
	parameterName = regexp.MustCompile(`^[a-z][\w.]{0,30}$`)
)

// readSurface reads packages below the root of the source tree.
func readSurface(root string, packages ...string) (*surface, error) {
	s := &surface{}
	for _, dir := range packages {
		info, err := readPackage(filepath.Join(root, dir))
		if err != nil {
			return nil, err
		}
		for e := range info.Types {
			s.addNames(info, e)
		}
		for _, defined := range info.Defs {
			if defined == nil {
				continue
			}
			if _, ok := defined.Type().Underlying().(*types.Struct); ok {
				s.addLists(defined.Type(), "", "")
			}
		}
	}
	for _, list := range []*[]string{&s.routes, &s.parameters, &s.lists} {
		slices.Sort(*list)
		*list = slices.Compact(*list)
	}
	return s, nil
}

// readPackage returns the constants and types of a package. It does not read the imports, which
// would take long, so their types are invalid.
func readPackage(dir string) (*types.Info, error) {
	names, _ := filepath.Glob(filepath.Join(dir, "*.go")) // the pattern is valid
	if len(names) == 0 {
		return nil, fmt.Errorf("%s has no source code: run hostile in the root of the repository", dir)
	}
	var files []*ast.File
	positions := token.NewFileSet()
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(positions, name, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}}
	_, _ = (&types.Config{Error: func(error) {}}).Check(dir, positions, files, info)
	// The checker leaves out the expressions that depend on an import.
	for _, file := range files {
		for node := range ast.Preorder(file) {
			switch e := node.(type) {
			case *ast.CallExpr:
				info.Types[e] = types.TypeAndValue{}
			case *ast.BasicLit:
				info.Types[e] = types.TypeAndValue{Value: constant.MakeFromLiteral(e.Value, e.Kind, 0)}
			}
		}
	}
	return info, nil
}

// addNames adds the route or the parameter that an expression names.
func (s *surface) addNames(info *types.Info, e ast.Expr) {
	text := func(e ast.Expr) string {
		if v := info.Types[e].Value; v != nil && v.Kind() == constant.String {
			return constant.StringVal(v)
		}
		return ""
	}
	route := text(e)
	switch e := e.(type) {
	case *ast.CompositeLit: // a row with a method and a path
		if len(e.Elts) > 2 && text(e.Elts[0]) != "" {
			route = text(e.Elts[0]) + " " + text(e.Elts[1])
		}
	case *ast.CallExpr: // such as query.Get("name")
		if len(e.Args) == 1 && parameterName.MatchString(text(e.Args[0])) {
			s.parameters = append(s.parameters, text(e.Args[0]))
		}
	}
	switch {
	case !routePattern.MatchString(route):
	case route[0] == ' ':
		s.routes = append(s.routes, "GET"+route, "POST"+route)
	default:
		s.routes = append(s.routes, route)
	}
}

// addLists adds the lists and maps of a type whose value stands between before and after.
func (s *surface) addLists(t types.Type, before, after string) {
	if len(after) > 3 { // a type may contain itself
		return
	}
	switch u := t.Underlying().(type) {
	case *types.Pointer:
		s.addLists(u.Elem(), before, after)
	case *types.Map:
		s.lists = append(s.lists, before+"{"+members+"}"+after)
	case *types.Slice:
		items := objects
		if u.Elem().Underlying() == types.Typ[types.String] {
			items = texts
		}
		s.lists = append(s.lists, before+"["+items+"]"+after)
	case *types.Basic:
		if u.Kind() == types.Invalid { // an imported type
			s.lists = append(s.lists, before+"["+objects+"]"+after)
		}
	case *types.Struct:
		for i := range u.NumFields() {
			// A named struct without tags is no request.
			if name, _, _ := strings.Cut(reflect.StructTag(u.Tag(i)).Get("json"), ","); name != "" || t == u && u.Field(i).Exported() {
				s.addLists(u.Field(i).Type(), fmt.Sprintf("%s{%q:", before, cmp.Or(name, strings.ToLower(u.Field(i).Name()))), "}"+after)
			}
		}
	}
}

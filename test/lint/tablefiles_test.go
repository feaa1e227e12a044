package lint

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// unlimitedDecoders are the names in Iceberg's library that decode a table's files without limits,
// or that open files without catalog/tablefs.
var unlimitedDecoders = []string{
	"ReadManifest", "ReadManifestList", "NewManifestReader", "NewManifestReaderWithProjection",
	"ParseMetadata", "ParseMetadataBytes", "ParseMetadataString", "NewFromLocation",
	"LoadFS", "LoadFSFunc", "LocalFS",
}

// TestTableFilesAreDeletedByTheirOwner shows that the packages for tables delete objects only
// through tablefs.Folder, which checks whose they are. The catalog deletes its own objects itself.
func TestTableFilesAreDeletedByTheirOwner(t *testing.T) {
	allowed := []string{"catalog/tablefs/folder.go:Folder.Delete",
		"catalog/server/series.go:versionSeries.counts", "catalog/server/series.go:versionSeries.clean",
		"catalog/server/purge.go:Server.deletePurge", "catalog/server/purge.go:Server.unmarkPurge"}
	walk(t, func(path string, f *ast.File, fset *token.FileSet) {
		if !strings.HasPrefix(path, "iceberg/") && !strings.HasPrefix(path, "catalog/") && !strings.HasPrefix(path, "broker/tables/") {
			return
		}
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && slices.Contains(allowed, path+":"+funcName(fn)) {
				continue
			}
			ast.Inspect(d, func(n ast.Node) bool {
				s, ok := n.(*ast.SelectorExpr)
				if ok && (s.Sel.Name == "DeleteIfAllowed" || s.Sel.Name == "Delete" && strings.HasSuffix(strings.ToLower(types.ExprString(s.X)), "store")) {
					t.Errorf("%s deletes objects: use tablefs.Folder", fset.Position(s.Pos()))
				}
				return true
			})
		}
	})
}

// TestReadsOfUsersObjectsNameALength shows that no code for tables reads an object to its end. A
// user can replace any file of a table with a huge one, at any time.
func TestReadsOfUsersObjectsNameALength(t *testing.T) {
	folders := []string{"iceberg/", "catalog/", "broker/tables/", "tiering/move/", "console/"}
	walk(t, func(path string, f *ast.File, fset *token.FileSet) {
		if !slices.ContainsFunc(folders, func(folder string) bool { return strings.HasPrefix(path, folder) }) || strings.Contains(path, "test/") {
			return
		}
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && funcName(fn) == "FS.Read" { // for tests
				continue
			}
			ast.Inspect(d, func(n ast.Node) bool {
				call, ok := n.(*ast.CallExpr)
				if ok && len(call.Args) == 4 && strings.HasSuffix(types.ExprString(call.Fun), ".Get") && types.ExprString(call.Args[3]) == "-1" {
					t.Errorf("%s reads an object of any size: name the most bytes that it may have", fset.Position(call.Pos()))
				}
				return true
			})
		}
	})
}

// TestTableFilesAreReadWithinLimits shows that the files of tables reach Iceberg's library only
// through internal/tablefile. Methods such as Snapshot.Manifests need an iceio.IO, and only
// catalog/tablefs can implement one, because no other package names iceio.File.
func TestTableFilesAreReadWithinLimits(t *testing.T) {
	walk(t, func(path string, f *ast.File, fset *token.FileSet) {
		// The harness plays an engine, and reads only tables that it has made.
		if strings.HasPrefix(path, "internal/tablefile/") || strings.HasPrefix(path, "test/faults/") {
			return
		}
		iceio := ""
		for _, imp := range f.Imports {
			switch name := strings.Trim(imp.Path.Value, `"`); {
			case strings.HasSuffix(name, "/ocf"):
				t.Errorf("%s imports %s: read Avro files through internal/tablefile", path, name)
			case name == "github.com/apache/iceberg-go/io" && !strings.HasPrefix(path, "catalog/tablefs/"):
				if iceio = "io"; imp.Name != nil {
					iceio = imp.Name.Name
				}
			}
		}
		ast.Inspect(f, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok {
				// These two open their files through tablefs.FS.RowsIO.
				if s.Sel.Name == "NewParquetReader" && path != "iceberg/scan/files.go" && path != "iceberg/scan/part_rows.go" {
					t.Errorf("%s opens a data file without limits: use tablefs.FS.Parquet", fset.Position(s.Pos()))
				}
				if slices.Contains([]string{"ReadTasks", "ToArrowRecords", "ToArrowTable"}, s.Sel.Name) && path != "iceberg/scan/read.go" {
					t.Errorf("%s reads rows without a limit on their deletes: use iceberg/scan", fset.Position(s.Pos()))
				}
				// This one reads what it has opened through an iceio.IO.
				if s.Sel.Name == "NewManifestReader" && path == "iceberg/internal/manifestfile/entries.go" {
					return true
				}
				pkg, _ := s.X.(*ast.Ident)
				if slices.Contains(unlimitedDecoders, s.Sel.Name) || pkg != nil && pkg.Name == iceio && s.Sel.Name != "IO" {
					t.Errorf("%s uses %s: read manifests through tablefs.FS.IO, and metadata with tablefile.Metadata", fset.Position(s.Pos()), s.Sel.Name)
				}
			}
			return true
		})
	})
}

// concurrentCalls are the functions of Iceberg's and Arrow's libraries that decode or compute in
// goroutines of their own, with the files that may name them.
var concurrentCalls = map[string][]string{
	"PlanFiles": {"iceberg/scan/table.go"}, "WriteRecords": {"iceberg/snapshot/piece_writer.go"},
	"AllManifests": nil, "NewTransaction": nil, "DeleteOrphanFiles": nil, "ReadRowGroups": nil, "ReadTable": nil,
}

// libraryScans are the methods of scan.Table that use the library's scan, with the number of their
// arguments.
var libraryScans = map[string]int{"Batches": 4, "Count": 2, "CountBy": 3, "Offsets": 3}

// TestBrokerDecodesTablesInItsOwnGoroutines shows that a broker does not let the libraries decode a
// user's files in their goroutines, where a panic ends the process. Commands may do so.
func TestBrokerDecodesTablesInItsOwnGoroutines(t *testing.T) {
	walk(t, func(path string, f *ast.File, fset *token.FileSet) {
		inBroker := strings.HasPrefix(path, "broker/") || strings.HasPrefix(path, "catalog/") || strings.HasPrefix(path, "iceberg/")
		if !inBroker || strings.HasPrefix(path, "iceberg/verify/") || strings.HasPrefix(path, "iceberg/icebergtest/") {
			return
		}
		libraries, scans := false, false
		for _, imp := range f.Imports {
			name := strings.Trim(imp.Path.Value, `"`)
			libraries = libraries || strings.HasPrefix(name, "github.com/apache/")
			scans = scans || strings.HasSuffix(name, "iceberg/scan") || strings.HasSuffix(name, "iceberg/snapshot") ||
				slices.Contains([]string{"commit", "maintain", "history", "snapshot"}, f.Name.Name)
			if strings.Contains(name, "/arrow/compute") || strings.HasSuffix(name, "iceberg/verify") {
				t.Errorf("%s imports %s, which starts goroutines that do not recover from a panic", path, name)
			}
		}
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.KeyValueExpr:
				if libraries && types.ExprString(n.Key) == "Parallel" {
					t.Errorf("%s reads columns in goroutines of the library", fset.Position(n.Pos()))
				}
			case *ast.CallExpr:
				s, ok := n.Fun.(*ast.SelectorExpr)
				if !ok {
					break
				}
				allowed, concurrent := concurrentCalls[s.Sel.Name]
				arguments, isScan := libraryScans[s.Sel.Name]
				if concurrent && !slices.Contains(allowed, path) || scans && isScan && arguments == len(n.Args) {
					t.Errorf("%s calls %s, which starts goroutines that do not recover from a panic: use scan.Table.Parts and ReadPart",
						fset.Position(n.Pos()), s.Sel.Name)
				}
			}
			return true
		})
	})
}

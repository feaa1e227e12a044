package lint

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// mayImport lists, for each package tree of ours, which other trees of ours
// it may import outside its tests. "internal" stands for every leaf below
// internal/. A package absent from the table fails the test: the table is the
// map of the house.
var mayImport = map[string][]string{
	"cmd":                 {"broker", "internal", "iceberg", "tiering", "catalog"},
	"demo":                {"internal", "demo"},
	"bench":               {"internal", "demo"},
	"bench/history":       {"broker/cluster", "broker/partition", "broker/segment", "tiering/manifest", "internal"}, // it writes like an archive
	"compat":              {"bench/peer", "internal/devenv"},
	"e2e/docs":            {"internal"},
	"harness":             {"internal/devenv"},
	"harness/failover":    {"internal/devenv", "internal/objstore"},                // it empties a bucket after a move
	"harness/hostile":     {"internal/devenv", "internal/objstore", "broker/peer"}, // it writes like an engine, and calls like a broker
	"broker":              {"broker", "tiering", "iceberg", "catalog", "readreplica", "internal"},
	"broker/kafka":        {"broker/auditlog", "broker/group", "broker/share", "broker/cluster", "broker/auth", "broker/quota", "internal"},
	"broker/group":        {"broker/auth", "broker/coordinator", "broker/share", "internal"},
	"broker/share":        {"internal"},
	"broker/auth":         {"internal"},
	"broker/access":       {"broker/auth", "broker/cluster", "internal"},
	"broker/auditlog":     {"broker/auth", "broker/cluster", "broker/rpc", "internal"},
	"broker/admin":        {"broker/auditlog", "broker/rpc", "broker/kafka", "broker/quota", "broker/cluster", "broker/peer", "catalog", "iceberg/commit", "internal"},
	"broker/roles":        {"broker/auth"},
	"broker/console":      {"broker/access", "broker/auditlog", "broker/roles", "broker/admin", "broker/auth", "broker/cluster", "broker/kafka", "broker/peer", "broker/rpc", "broker/schema", "iceberg", "catalog", "internal"},
	"broker/catalogauth":  {"broker/auth", "catalog", "internal"},
	"broker/registry":     {"broker/auditlog", "broker/schema", "broker/auth", "broker/cluster", "broker/peer", "broker/rpc", "internal"},
	"broker/mirror":       {"broker/access", "broker/bucket", "broker/cluster", "broker/group", "broker/offline", "broker/peer", "broker/rpc", "readreplica", "tiering/manifest", "tiering/restore", "internal"},
	"broker/bucketcheck":  {"tiering/audit", "tiering/archive", "internal"},
	"broker/moving":       {"broker/cluster", "iceberg/relocate", "tiering/move", "tiering/restore", "tiering/manifest", "internal"},
	"broker/topics":       {"broker/auditlog", "broker/cluster", "broker/group", "internal"},
	"broker/tables":       {"broker/auditlog", "broker/catalogauth", "broker/cluster", "broker/multiraft", "broker/rpc", "broker/schema", "iceberg", "catalog", "tiering/manifest", "tiering/restore", "internal"},
	"broker/coordination": {"broker/kafka", "broker/group", "broker/txn", "broker/share", "broker/coordinator", "broker/cluster", "broker/multiraft", "broker/rpc", "internal"},
	"broker/coordinator":  {"internal"},
	"broker/preflight":    {"internal"},
	"broker/quota":        {"internal"},
	"broker/cluster":      {"broker/auth", "broker/quota", "broker/multiraft", "broker/journal", "broker/peer", "internal"},
	"broker/txn":          {"broker/coordinator", "internal"},
	"broker/schema":       {"broker/schema", "broker/coordinator", "internal"},
	"broker/partition":    {"broker/multiraft", "broker/segment", "broker/journal", "broker/compact", "internal"},
	"broker/datadir":      {"broker/cluster", "internal"},
	"broker/offline":      {"broker/datadir", "broker/restored", "broker/cluster", "broker/partition", "broker/multiraft", "broker/journal", "broker/segment", "tiering", "internal"},
	"broker/restored":     {"broker/partition", "broker/segment", "broker/txn", "tiering/restore", "tiering/remote", "tiering/manifest", "internal"},
	"broker/mount":        {"broker/cluster", "broker/group", "broker/schema", "broker/partition", "broker/restored", "broker/rpc", "tiering", "internal"},
	"broker/drill":        {"broker/offline", "tiering/audit", "tiering/archive", "tiering/restore", "tiering/manifest", "internal"},
	"broker/compact":      {"internal"},
	"broker/peer":         {"broker/multiraft", "internal"},
	"broker/rpc":          {"broker/peer", "internal"},
	"broker/replicas":     {"broker/rpc", "broker/datadir", "broker/cluster", "broker/partition", "broker/multiraft", "broker/journal", "broker/segment", "internal"},
	"broker/tiercompact":  {"broker/compact", "tiering/archive", "tiering/manifest", "internal"},
	"broker/bucket":       {"broker/compact", "broker/tiercompact", "broker/rpc", "broker/partition", "broker/cluster", "tiering/archive", "tiering/remote", "tiering/restore", "tiering/manifest", "internal"},
	"broker/multiraft":    {"broker/journal", "internal"},
	"broker/journal":      {"internal"},
	"broker/segment":      {"internal"},
	"readreplica":         {"tiering/remote", "tiering/manifest", "internal"},
	"tiering/archive":     {"tiering/manifest", "internal"},
	"tiering/remote":      {"tiering/manifest", "internal"},
	"tiering/restore":     {"tiering/manifest", "tiering/remote", "internal"},
	"tiering/audit":       {"tiering/archive", "tiering/restore", "tiering/manifest", "internal"},
	"tiering/move":        {"tiering/manifest", "internal"},
	"iceberg/relocate":    {"catalog/server", "internal"},
	"tiering/manifest":    {"internal"},
	"iceberg/schema":      {"internal"},
	"iceberg/tablefs":     {"internal"},
	"iceberg/mode":        {"iceberg/schema", "internal"},
	"iceberg/translate":   {"iceberg/mode", "iceberg/schema", "iceberg/tablefs", "catalog", "internal"},
	"iceberg/scan":        {"iceberg/schema", "iceberg/tablefs", "catalog", "internal"},
	"iceberg/commit":      {"iceberg/mode", "iceberg/schema", "iceberg/tablefs", "iceberg/translate", "iceberg/scan", "catalog", "internal"},
	"iceberg/query":       {"iceberg/schema", "iceberg/tablefs", "iceberg/scan", "iceberg/commit", "internal"},
	"iceberg/verify":      {"iceberg/mode", "iceberg/schema", "iceberg/tablefs", "iceberg/translate", "iceberg/scan", "iceberg/commit", "catalog", "internal"},
	"catalog":             {"internal"},
	"catalog/server":      {"catalog", "iceberg/tablefs", "internal"},
	"catalog/rest":        {"catalog", "internal"},
	"internal":            {"internal"},
	// Worlds and tools that stand above everything: the simulation runs the
	// real packages, and no package of the product imports it.
	"internal/sim":         {"broker", "tiering", "iceberg", "catalog", "readreplica", "internal"},
	"catalog/catalogtest":  {"catalog", "internal"},
	"iceberg/icebergtest":  {"iceberg", "catalog", "internal"},
	"internal/objstore":    {"internal"},
	"internal/devenv":      {"internal"},
	"internal/topicconfig": {"internal"},
}

type goPackage struct {
	ImportPath string
	Imports    []string
	Doc        string
	Dir        string
	GoFiles    []string
}

func packages(t *testing.T) []goPackage {
	t.Helper()
	// "./..." needs only the modules that a build needs. With "tidewater/...", go list loads the whole
	// module graph and downloads go.mod files that no build has put into the module cache, so it fails
	// without a network.
	list := exec.Command("go", "list", "-json=ImportPath,Imports,Doc,Dir,GoFiles", "./...")
	list.Dir = root
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v%s", err, stderrOf(err))
	}
	var all []goPackage
	for d := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p goPackage
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		if len(p.GoFiles) > 0 {
			all = append(all, p)
		}
	}
}

// stderrOf returns what a failed command wrote to standard error.
func stderrOf(err error) string {
	if failed := (*exec.ExitError)(nil); errors.As(err, &failed) {
		return ": " + string(failed.Stderr)
	}
	return ""
}

// TestLayers shows that imports only run downward, by the table above.
func TestLayers(t *testing.T) {
	for _, p := range packages(t) {
		from := strings.TrimPrefix(p.ImportPath, "tidewater/")
		rule, ok := longest(mayImport, from)
		if !ok {
			t.Errorf("%s is not in the layer table: say what it may import", from)
			continue
		}
		for _, imp := range p.Imports {
			to, ours := strings.CutPrefix(imp, "tidewater/")
			if ours && to != rule && !allowed(mayImport[rule], to) && !strings.HasPrefix(to, rule+"/") {
				t.Errorf("%s imports %s; %s may import only %v", from, to, rule, mayImport[rule])
			}
		}
	}
}

// TestPackageDocs shows that every package says what it is.
func TestPackageDocs(t *testing.T) {
	for _, p := range packages(t) {
		if p.Doc == "" {
			t.Errorf("%s has no package comment", p.ImportPath)
		}
	}
}

// longest finds the rule whose name is the longest prefix of path.
func longest(rules map[string][]string, path string) (string, bool) {
	for p := path; p != ""; {
		if _, ok := rules[p]; ok {
			return p, true
		}
		i := strings.LastIndexByte(p, '/')
		if i < 0 {
			break
		}
		p = p[:i]
	}
	return "", false
}

func allowed(prefixes []string, to string) bool {
	if strings.HasPrefix(to, "internal/sim") {
		return false
	}
	return slices.ContainsFunc(prefixes, func(p string) bool {
		return to == p || strings.HasPrefix(to, p+"/")
	})
}

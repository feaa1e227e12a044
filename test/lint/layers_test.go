package lint

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// layers has the order of the folders, from the top down. Outside tests, a package imports only
// from its own folder and from those below it. The key is the parent folder, "" for the root. The
// package of the parent folder itself is ".". Folders on one line do not import each other.
// The packages in a folder's internal/ count as that folder's.
var layers = map[string][]string{
	"": {"cmd", "test", "bench", "demo", "tidewatertest", "server", "console", "recovery", "readreplica", "proxy", "link", "transform", "broker",
		"policy", "iceberg", "schema", "tiering", "catalog", "security", "internal"},
	"broker": {"deadletters", "admin loopback coordinatorhost membership", "kafka topics tables registry policies bucket access", "auditlog replicas",
		"cluster",
		"peer coordinator", "log"},
	"server":             {"preflight", ".", "general"},
	"broker/log":         {"partition", "multiraft", "journal segment", "shared"},
	"broker/coordinator": {"group txn", "share", "."},
	"recovery":           {"drill failover mount rehearsal", "offline", "restored"},
	"readreplica":        {"follower", "."},
	"iceberg": {"icebergtest", "sql verify relocate publish warehouse", "commit", "maintain worker", "history", "deviation", "snapshot", "upsert",
		"translate scan deletes", "manifestfile mode", "columns"},
	"proxy":     {".", "consumer", "client format", "limits", "fault"},
	"link":      {".", "side", "api fetcher groups move schemas", "source verify"},
	"transform": {".", "trial", "api schemas", "guest project"},
	"schema":    {"decode trial", "serde", ".", "avro jsonschema protobuf", "language"},
	"tiering":   {"check compact move", "archive restore", "remote", "manifest"},
	"catalog":   {"external vendtest", "catalogtest server rest glue", "vend", ". tablefs"},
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
		from := strings.TrimPrefix(p.ImportPath, module)
		for _, imp := range p.Imports {
			if to, ours := strings.CutPrefix(imp, module); ours {
				if err := checkImport(from, to); err != nil {
					t.Errorf("%s imports %s: %v", from, to, err)
				}
			}
		}
	}
}

func TestWrongImportsAreFound(t *testing.T) {
	for _, c := range [][2]string{
		{"catalog/server", "iceberg/commit"}, {"broker/log/journal", "broker/log/partition"}, {"broker/topics", "broker/kafka"},
		{"readreplica", "readreplica/follower"}, {"broker/new", "broker/cluster"}, {"cmd/tidewater", "test/sim"},
		{"recovery/mount", "console/report"}, {"schema/decode", "iceberg/columns"}, {"proxy/internal/fault", "proxy/format"},
	} {
		if checkImport(c[0], c[1]) == nil {
			t.Errorf("%s may import %s", c[0], c[1])
		}
	}
}

// checkImport compares two packages in the folder where their paths part.
func checkImport(from, to string) error {
	if strings.HasPrefix(to, "test/") && !strings.HasPrefix(from, "test/") {
		return errors.New("the product does not import its tests")
	}
	from, to = strings.Replace(from, "/internal/", "/", 1), strings.Replace(to, "/internal/", "/", 1)
	a, b, depth := strings.Split(from+"/.", "/"), strings.Split(to+"/.", "/"), 0
	for a[depth] == b[depth] {
		depth++
	}
	order, listed := layers[strings.Join(a[:depth], "/")]
	if !listed {
		return nil
	}
	line := func(folder string) int {
		return slices.IndexFunc(order, func(names string) bool { return slices.Contains(strings.Fields(names), folder) })
	}
	switch upper, lower := line(a[depth]), line(b[depth]); {
	case upper < 0 || lower < 0:
		return fmt.Errorf("add %s and %s to the table of layers", a[depth], b[depth])
	case upper >= lower:
		return fmt.Errorf("%s is not below %s", b[depth], a[depth])
	}
	return nil
}

// TestPackageDocs shows that every package says what it is.
func TestPackageDocs(t *testing.T) {
	for _, p := range packages(t) {
		if p.Doc == "" {
			t.Errorf("%s has no package comment", p.ImportPath)
		}
	}
}

package lint

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A decoder can be right and still exhaust a broker's memory. So each fuzzer checks its
// allocations.
func TestFuzzersBoundTheirAllocations(t *testing.T) {
	const call = ".Fuzz" + "("
	fuzzers := 0
	for _, p := range packages(t) {
		files, _ := filepath.Glob(filepath.Join(root, strings.TrimPrefix(p.ImportPath, module), "*_test.go"))
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			all := strings.Count(string(text), call)
			if fuzzers += all; strings.Count(string(text), call+"testalloc.") != all {
				t.Errorf("%s: wrap each fuzz target in testalloc.Bounded", file)
			}
		}
	}
	if fuzzers == 0 {
		t.Error("found no fuzzer")
	}
}

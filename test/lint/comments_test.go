package lint

import (
	"go/ast"
	"go/token"
	"path/filepath"
	"testing"
)

// commentsMin is how many comment lines the functions of an explained file have at least for every
// 100 lines of their bodies.
const commentsMin = 8

// explained are the files whose functions are hard to follow without an explanation of their steps:
// protocols, crash windows, lock orders. Other files have no minimum: a comment that repeats the
// code is worse than none.
var explained = []string{
	"broker/coordinator/group/consumer_epoch.go",
	"broker/coordinator/group/rebalance.go",
	"broker/log/journal/replay.go",
	"broker/log/multiraft/committed_by_others.go",
	"broker/log/multiraft/force_recover.go",
	"broker/log/multiraft/lost_broker.go",
	"broker/log/multiraft/peers.go",
	"broker/log/multiraft/priority.go",
	"broker/log/multiraft/quiesce.go",
	"broker/log/multiraft/ready.go",
	"broker/log/multiraft/relocate.go",
	"broker/log/multiraft/replicated.go",
	"broker/log/partition/append.go",
	"broker/log/partition/append_queue.go",
	"broker/log/partition/statemachine.go",
	"broker/log/partition/verification.go",
	"broker/replicas/dirmove/move.go",
	"broker/replicas/sync.go",
	"broker/coordinator/txn/add.go",
	"broker/coordinator/txn/begin.go",
	"broker/coordinator/txn/core.go",
	"broker/coordinator/txn/end.go",
	"broker/coordinator/txn/ends.go",
	"iceberg/commit/committer.go",
	"iceberg/commit/prepare.go",
	"iceberg/commit/resolve.go",
	"iceberg/history/resolve.go",
	"tiering/archive/housekeeper.go",
	"tiering/archive/partition.go",
	"tiering/archive/tails.go",
	"tiering/archive/tails_builder.go",
	"tiering/archive/upload.go",
}

// TestHardCodeIsExplained counts the lines that only have a comment, inside function bodies.
func TestHardCodeIsExplained(t *testing.T) {
	left := map[string]bool{}
	for _, path := range explained {
		left[path] = true
	}
	walk(t, func(path string, f *ast.File, files *token.FileSet) {
		path = filepath.ToSlash(path)
		if !left[path] {
			return
		}
		delete(left, path)
		commented := commentLines(f, files)
		body, comments := 0, 0
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Body != nil {
				from, to := files.Position(fn.Body.Lbrace).Line+1, files.Position(fn.Body.Rbrace).Line-1
				body += max(to-from+1, 0)
				comments += commented(from, to)
			}
		}
		if body > 0 && comments*100 < commentsMin*body {
			t.Errorf("%s has %d comment lines in %d lines of functions: explain the steps of the protocol, at least %d lines for every 100",
				path, comments, body, commentsMin)
		}
		t.Logf("%s: %d per 100", path, comments*100/max(body, 1))
	})
	for path := range left {
		t.Errorf("%s does not exist: correct the list above", path)
	}
}

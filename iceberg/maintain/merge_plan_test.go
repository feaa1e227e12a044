package maintain

import (
	"fmt"
	"testing"
	"time"
)

// Files are merged with others of about their size, and large ones never again. What is left in a
// table partition without new rows is merged, too, but a late record does not rewrite a large file.
func TestWhichFilesAreMerged(t *testing.T) {
	const kib, mib = 1 << 10, 1 << 20
	mt, _ := hourly(1, time.Now())
	planner := mt.currentPlanners()[0]
	for name, test := range map[string]struct {
		sizes map[int64]int // how many files have a size
		quiet bool
		want  int
	}{
		"few":                       {sizes: map[int64]int{38 * kib: 31}},
		"enough of one size":        {sizes: map[int64]int{38 * kib: 32, 5 * mib: 3}, want: 32},
		"enough, but of two sizes":  {sizes: map[int64]int{38 * kib: 20, 5 * mib: 20}},
		"enough for a large file":   {sizes: map[int64]int{50 * mib: 3}, want: 2},
		"many, after an upgrade":    {sizes: map[int64]int{38 * kib: 5000}, want: groupFilesMax},
		"left in a quiet partition": {sizes: map[int64]int{38 * kib: 12, 500 * kib: 2}, quiet: true, want: 14},
		"late record, quiet":        {sizes: map[int64]int{38 * kib: 1, 60 * mib: 1}, quiet: true},
		"late records, quiet":       {sizes: map[int64]int{38 * kib: 4, 60 * mib: 1}, quiet: true, want: 4},
		"one file, quiet":           {sizes: map[int64]int{38 * kib: 1}, quiet: true},
	} {
		var files []candidate
		for size, n := range test.sizes {
			for range n {
				f := candidate{path: fmt.Sprint(len(files)), bytes: size, seq: planner.Meta.LastSequenceNumber()}
				if test.quiet {
					f.seq -= quietCommits
				}
				files = append(files, f)
			}
		}
		if got := planner.choose(files); len(got) != test.want {
			t.Errorf("%s: %d files are merged, want %d", name, len(got), test.want)
		}
	}
}

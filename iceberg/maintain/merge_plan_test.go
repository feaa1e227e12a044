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

// A plan keeps the partition values of thousands of files, and users choose their size.
func TestLongPartitionValuesAreLimited(t *testing.T) {
	for size, want := range map[int]int{16: 1, 300: 4, 1000: 0, 1 << 20: 0} {
		values, weight := map[int]any{1000: make([]byte, size)}, 0
		if text, fits := partitionText(values); fits {
			weight = candidate{partition: text, values: values}.weight()
		}
		if weight != want {
			t.Errorf("a file with a value of %d bytes has the weight %d, want %d", size, weight, want)
		}
	}
}

// Manifests can make any number of files look thin. Those without a note are not due.
func TestThinFilesOfOneMergeAreWatched(t *testing.T) {
	now := time.Now()
	mt, _ := hourly(1, now)
	planner, files := mt.currentPlanners()[0], make([]candidate, mergeFilesMax+1)
	planner.Config.Now = func() time.Time { return now.Add(thinDelay) }
	for i := range files {
		files[i] = candidate{path: fmt.Sprint(i), rows: 1, deleted: 1}
	}
	planner.deleted.watch([][]candidate{files}, now)
	if first, last := background.due(planner, files[0]), background.due(planner, files[mergeFilesMax]); !first || last {
		t.Errorf("the first file is due: %t; the last one: %t", first, last)
	}
}

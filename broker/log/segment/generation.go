package segment

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"tidewater/internal/record"
)

// A damaged segment is rebuilt in a file of the next generation. The new file is valid as soon as
// its index exists, and Roll writes the index when everything else is durable. Then the old file
// can be removed. If Open finds both, it keeps the valid one.

// parseName returns the first offset, the first Index and the generation in the name of a segment.
func parseName(name string) (base record.Offset, first record.Index, generation uint32, ok bool) {
	stem, _ := strings.CutSuffix(name, segmentSuffix)
	parts := strings.Split(stem, "-")
	if len(parts) < 2 || len(parts) > 3 {
		return 0, 0, 0, false
	}
	b, err1 := strconv.ParseInt(parts[0], 10, 64)
	f, err2 := strconv.ParseUint(parts[1], 10, 64)
	g, err3 := uint64(0), error(nil)
	if len(parts) == 3 {
		g, err3 = strconv.ParseUint(parts[2], 10, 32)
	}
	base, first, generation = record.Offset(b), record.Index(f), uint32(g)
	ok = errors.Join(err1, err2, err3) == nil && segmentName(base, first, generation) == name
	return base, first, generation, ok
}

func generationOf(name string) uint32 {
	_, _, generation, _ := parseName(name)
	return generation
}

// newest returns the valid file of each segment, and removes its other generations. The valid one
// is the highest generation with an undamaged index, or else the lowest.
func (l *Log) newest(names []string, indexed map[string]bool) ([]string, error) {
	if !slices.ContainsFunc(names, func(name string) bool { return generationOf(name) > 0 }) {
		return names, nil
	}
	// Group the generations of each segment, the lowest first. The order of names is not enough:
	// generations are not padded, and "-1.segment" sorts before ".segment".
	slices.SortStableFunc(names, func(a, b string) int {
		fa, _ := firstOf(a)
		fb, _ := firstOf(b)
		return cmp.Or(cmp.Compare(fa, fb), cmp.Compare(generationOf(a), generationOf(b)))
	})
	var out []string
	for len(names) > 0 {
		first, _ := firstOf(names[0])
		n := slices.IndexFunc(names, func(name string) bool { f, _ := firstOf(name); return f != first })
		if n < 0 {
			n = len(names)
		}
		counts, err := l.counting(names[:n], indexed)
		if err != nil {
			return nil, err
		}
		out = append(out, counts)
		for _, name := range names[:n] {
			if name == counts {
				continue
			}
			if err := l.removeForGood(name); err != nil {
				return nil, err
			}
		}
		names = names[n:]
	}
	return out, nil
}

// counting returns the valid file among a segment's generations, which are sorted, the lowest
// first.
func (l *Log) counting(generations []string, indexed map[string]bool) (string, error) {
	// A newer generation without a valid index may be an unfinished rewrite. The lowest generation is
	// not checked, because its index can be rebuilt from the segment.
	for i := len(generations) - 1; i > 0; i-- {
		if !indexed[indexName(generations[i])] {
			continue
		}
		if _, err := l.openIndex(generations[i]); err == nil {
			return generations[i], nil
		} else if !errors.Is(err, ErrCorrupt) {
			return "", err
		}
	}
	return generations[0], nil
}

// removeNext removes the files of an earlier attempt to rebuild a segment.
func (l *Log) removeNext(in Info) error {
	return l.removeForGood(segmentName(in.Base, in.First, generationOf(in.Name)+1))
}

// removeForGood removes a segment, if it exists, and syncs the directory. An invalid generation
// must be durably removed before the valid one is. Otherwise a crash could leave only the invalid
// one, which is torn or lacks the segments that follow it.
func (l *Log) removeForGood(segment string) error {
	f, err := l.cfg.FS.Open(l.Path(Info{Name: segment}))
	if errors.Is(err, fs.ErrNotExist) {
		// Without a segment file there is nothing to sync. Only an index may be left.
		return l.remove(segment)
	}
	if err == nil {
		err = errors.Join(f.Close(), l.remove(segment))
	}
	if err == nil {
		err = l.cfg.FS.SyncDir(l.cfg.Dir)
	}
	if err != nil {
		return fmt.Errorf("remove segment %s for good: %w", segment, err)
	}
	return nil
}

// remove removes a segment's files, if they exist, the index first. At the next Open, a segment
// without an index is read again, but an index without a segment is not used.
func (l *Log) remove(segment string) error {
	in := Info{Name: segment}
	for _, name := range []string{l.IndexPath(in), l.Path(in)} {
		l.cache.forget(name)
		if err := l.cfg.FS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove segment %s: %w", name, err)
		}
	}
	l.cfg.changed()
	return nil
}

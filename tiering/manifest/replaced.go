package manifest

import (
	"fmt"
	"regexp"
	"strconv"
	"time"
)

// A segment that replaces others says in its key when its writer began, by the store's clock. A
// manifest has only the keys of retired segments, so the time cannot be a field of the entry.

// MergedWriter returns Range.Writer for a merge of segments that a manifest names. name is that of
// the process.
func MergedWriter(name string, manifest uint64, began time.Time) string {
	return fmt.Sprintf("%s.m%d.%d", name, manifest, began.Unix())
}

// CompactedWriter is MergedWriter for compaction. That can make different bytes from the same
// manifest, so the name has a unique number, too.
func CompactedWriter(name string, unique, manifest uint64, began time.Time) string {
	return MergedWriter(fmt.Sprintf("%s.c%x", name, unique), manifest, began)
}

var (
	replacedKey  = regexp.MustCompile(`\.m\d+\.(\d+)\.segment$`)
	compactedKey = regexp.MustCompile(`\.c[0-9a-f]+\.m\d+\.(\d+)\.segment$`)
)

// ReplacedAt returns when the merge or the compaction began that wrote a segment. ok is false for
// other keys.
func ReplacedAt(key string) (began time.Time, ok bool) { return timeIn(replacedKey, key) }

// CompactedAt is ReplacedAt for compaction only.
func CompactedAt(key string) (began time.Time, ok bool) { return timeIn(compactedKey, key) }

func timeIn(pattern *regexp.Regexp, key string) (time.Time, bool) {
	match := pattern.FindStringSubmatch(key)
	if match == nil {
		return time.Time{}, false
	}
	seconds, err := strconv.ParseInt(match[1], 10, 64)
	return time.Unix(seconds, 0), err == nil
}

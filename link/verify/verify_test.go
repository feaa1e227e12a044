package verify

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// consumerOf reads a log with one word for each offset: key=value, a key alone for a tombstone,
// "-" for a gap, "!key=value" for an aborted record, and "|" for a marker. Timestamps are offsets.
func consumerOf(log string) Consumer {
	words := strings.Fields(log)
	return Consumer{End: int64(len(words)), Fetch: func(from int64) (*kmsg.FetchResponseTopicPartition, error) {
		var resp kmsg.FetchResponseTopicPartition
		for offset := from; offset < min(from+3, int64(len(words))); offset++ {
			word, aborted := strings.CutPrefix(words[offset], "!")
			if aborted {
				resp.AbortedTransactions = append(resp.AbortedTransactions, kmsg.FetchResponseTopicPartitionAbortedTransaction{FirstOffset: offset})
			}
			b := record.Builder{Producer: &record.Producer{}, Transactional: true, Control: word == "|"}
			if key, value, ok := strings.Cut(word, "="); ok {
				b.Add(offset, []byte(key), []byte(value))
			} else {
				b.Add(offset, []byte(key), nil)
			}
			batch, _ := b.Build(record.Offset(offset))
			if word == "-" {
				batch = record.NewHole(batch.BaseOffset(), batch.NextOffset(), 0)
			}
			resp.RecordBatches = append(resp.RecordBatches, batch...)
		}
		return &resp, nil
	}}
}

func TestOnlyCompactionExcusesADifference(t *testing.T) {
	for _, tc := range []struct {
		source, local string
		compacted     bool
		want          string
	}{
		{"!a=1 | b=1 |", "- - b=1 -", false, "<nil>"},
		{"!a=1 |", "a=1 -", false, "offset 0: the source lacks the record"},
		{"a=1 b=1", "a=1", false, "<nil>"},
		{"a=1 b=1", "a=1 b=2", true, "offset 1: the records have different values"},
		{"a=", "a", false, "offset 0: the records have different values"},
		{"a=1 a=2", "- a=2", false, "offset 0: only the source has a record"},
		{"a=1 - a=2 b=2", "- b=1 a=2 b=2", true, "<nil>"},
		{"a=1 b=1 a=2", "- - a=2", true, "offset 1: only the source has a record"},
		{"- b=1 a=2", "a=1 b=1", true, "<nil>"},
		{"- - b=1", "a=1 a b=1", true, "<nil>"},
		{"- a b=1", "a=1 - b=1", true, "offset 0: the source lacks the record"},
		{"a=1 a b=1", "a=1 - b=1", true, "offset 1: only the source has a record"},
		{"a=1 - b=1", "a=1 a b=1", true, "offset 1: the source lacks the record"},
		{"a=1 a a=2", "a=1 - a=2", true, "<nil>"},
		{"b=1 - -", "b=1 a=1 a", true, "offset 2: the source lacks the record"},
	} {
		for _, keysMax := range []int{1, missingKeysMax} {
			c := Comparison{Source: consumerOf(tc.source), Local: consumerOf(tc.local), Compacted: tc.compacted, TombstonesExpiredMs: 2}
			c.End = min(c.Source.End, c.Local.End)
			var err error
			for from := int64(0); from < c.End && err == nil; {
				from, err = c.pass(from, keysMax)
			}
			if got := fmt.Sprint(err); got != tc.want {
				t.Errorf("%q and %q, with %d keys: got %q, want %q", tc.source, tc.local, keysMax, got, tc.want)
			}
		}
	}
}

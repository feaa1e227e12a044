package policies

import (
	"fmt"
	"strings"
	"time"

	"tidewater/internal/observe/problem"
	"tidewater/internal/phrase"
	"tidewater/policy"
)

const (
	// unmatchedValuesLeast is how many values a mask must have missed. Its field may be optional.
	unmatchedValuesLeast = 100
	// inKeyFor is how long a masked field in a key stays a problem.
	inKeyFor = time.Hour
	// pathsBytesMax limits the paths that one problem names.
	pathsBytesMax = 300
)

// maskProblems returns the ways in which a topic may store what its masks should hide.
func maskProblems(topic string, masks []policy.MaskReport, now time.Time) (found []problem.Problem) {
	var unmatched, inKey []string
	for _, m := range masks {
		if m.Matches == 0 && m.Values >= unmatchedValuesLeast {
			unmatched = append(unmatched, m.Path)
		}
		if now.Sub(m.InKey) < inKeyFor {
			inKey = append(inKey, m.Path)
		}
	}
	list := func(paths []string) string { return phrase.Shorten(strings.Join(paths, ", "), pathsBytesMax) }
	if len(inKey) > 0 {
		found = append(found, problem.Problem{
			Cause:  fmt.Sprintf("topic %s masks %q in values, but its keys have the original", topic, list(inKey)),
			Remedy: "masks do not change keys, so let the producer use another key; in Debezium, set message.key.columns",
		})
	}
	if len(unmatched) > 0 {
		found = append(found, problem.Problem{
			Cause: fmt.Sprintf("topic %s masks %q, but no value has had such a field since this broker started or the policy changed", topic, list(unmatched)),
			Remedy: "compare the path with a record from 'tidewater consume', and correct it with 'tidewater topic alter'; " +
				"if the field is only rare, its first match ends this problem",
		})
	}
	return found
}

package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// mistakesMax is how many letters may be wrong, missing or too many in a word
// that is taken for another.
const mistakesMax = 2

// replacements has the commands of earlier builds, each with a command that does the same.
var replacements = map[string]string{
	"tidewater table query": `tidewater sql "select COLUMN, count(*) from TABLE group by 1"`,
	"tidewater table rows":  `tidewater sql "select * from TABLE limit 10"`,
}

// replacedCommand returns a usage error if the arguments of c begin with a command of an earlier
// build.
func replacedCommand(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	old := c.CommandPath() + " " + args[0]
	if replacements[old] == "" {
		return nil
	}
	return usageError{fmt.Errorf("'%s' has been replaced; use: %s", old, replacements[old])}
}

// flagNames are the names of all that a command takes.
func flagNames(c *cobra.Command) (names []string) {
	c.Flags().VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	return names
}

// didYouMean returns a hint for an error message, with the known word that is most similar to an
// unknown one.
func didYouMean(word string, known []string) string {
	best, meant := mistakesMax+1, ""
	for _, k := range known {
		if n := mistakes(word, k); n < best && n < len(k)/2 {
			best, meant = n, k
		}
	}
	if meant == "" {
		return ""
	}
	return fmt.Sprintf(", did you mean %q?", meant)
}

// mistakes returns the Levenshtein distance of two words. above[j] is the distance between b[:j]
// and the letters of a before the current one.
func mistakes(a, b string) int {
	a, b = strings.ToLower(a), strings.ToLower(b)
	above := make([]int, len(b)+1)
	for j := range above {
		above[j] = j
	}
	for i := range len(a) {
		row := make([]int, len(b)+1)
		row[0] = i + 1
		for j := range len(b) {
			other := 1
			if a[i] == b[j] {
				other = 0
			}
			row[j+1] = min(above[j]+other, above[j+1]+1, row[j]+1)
		}
		above = row
	}
	return above[len(b)]
}

package phrase

import "github.com/dustin/go-humanize"

// Plural returns a number with its noun: "1 topic", "2,000 topics".
func Plural(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return humanize.Comma(n) + " " + noun + "s"
}

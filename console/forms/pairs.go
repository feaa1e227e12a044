package forms

import (
	"fmt"
	"strings"

	"tidewater/internal/phrase"
)

// ItemsMax limits the items in one field of a form. An item takes far more memory than its text.
const ItemsMax = 1000

// Pairs parses a field with one NAME=VALUE on each line. It skips empty lines, and trims nothing.
func Pairs(field string) (pairs [][2]string, _ error) {
	for line := range strings.Lines(field) {
		name, value, ok := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		switch {
		case len(pairs) == ItemsMax && ok:
			return nil, fmt.Errorf("there are more than %d lines: send fewer", ItemsMax)
		case ok:
			pairs = append(pairs, [2]string{name, value})
		case strings.TrimSpace(line) != "":
			return nil, fmt.Errorf("%q has no value: write one NAME=VALUE on each line", phrase.Shorten(strings.TrimSpace(line), 80))
		}
	}
	return pairs, nil
}

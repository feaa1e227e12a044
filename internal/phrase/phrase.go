// Package phrase formats parts of the messages that people read.
package phrase

import "strings"

// Shorten cuts a text that is longer than bytesMax, and appends "…" to it. It drops a character
// that the cut would split.
func Shorten(text string, bytesMax int) string {
	if len(text) <= bytesMax {
		return text
	}
	return strings.ToValidUTF8(text[:bytesMax], "") + "…"
}

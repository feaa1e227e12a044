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

// Message limits an error text for an answer or a status to about 4 KiB. It cuts the middle,
// because the end has the cause and the remedy.
func Message(text string) string {
	const keptBytes = 2 << 10
	if len(text) <= 2*keptBytes {
		return text
	}
	return strings.ToValidUTF8(text[:keptBytes]+"…"+text[len(text)-keptBytes:], "")
}

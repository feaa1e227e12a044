// Package textdiff splits schemas into lines and compares them, in bounded memory. The console
// shows the result. The package has no state.
package textdiff

import (
	"bytes"
	"encoding/json"
	"strings"
)

const (
	// cellsMax limits the table of Compare: 2 MB. Above it, all lines between the first and the last
	// change count as changed.
	cellsMax = 1 << 20
	// LinesMax limits the lines that a page shows.
	LinesMax = 10_000
)

// Line is a line of either text. Change is "+", "-", or empty if both have the line.
type Line struct{ Change, Text string }

// Compare returns the lines of two texts, matched by their longest common subsequence.
func Compare(before, after []string) (out []Line) {
	for len(before) > 0 && len(after) > 0 && before[0] == after[0] {
		out, before, after = append(out, Line{"", before[0]}), before[1:], after[1:]
	}
	n, m := len(before), len(after)
	for n > 0 && m > 0 && before[n-1] == after[m-1] {
		n, m = n-1, m-1
	}
	i, j := 0, 0
	if (n+1)*(m+1) <= cellsMax {
		// common[at(i, j)] is the length of the longest common subsequence of before[i:n] and after[j:m].
		common, at := make([]uint16, (n+1)*(m+1)), func(i, j int) int { return i*(m+1) + j }
		for i := n - 1; i >= 0; i-- {
			for j := m - 1; j >= 0; j-- {
				if before[i] == after[j] {
					common[at(i, j)] = common[at(i+1, j+1)] + 1
				} else {
					common[at(i, j)] = max(common[at(i+1, j)], common[at(i, j+1)])
				}
			}
		}
		for i < n && j < m {
			switch {
			case before[i] == after[j]:
				out, i, j = append(out, Line{"", before[i]}), i+1, j+1
			case common[at(i+1, j)] >= common[at(i, j+1)]:
				out, i = append(out, Line{"-", before[i]}), i+1
			default:
				out, j = append(out, Line{"+", after[j]}), j+1
			}
		}
	}
	for _, rest := range []struct {
		change string
		lines  []string
	}{{"-", before[i:n]}, {"+", after[j:m]}, {"", after[m:]}} {
		for _, text := range rest.lines {
			out = append(out, Line{rest.change, text})
		}
	}
	return out
}

// indentBytesMax limits the schemas that are indented, and spacesMax what that adds to them. Deep
// nesting multiplies their size.
const indentBytesMax, spacesMax = 64 << 10, 256 << 10

// Split returns the lines of a text, with JSON indented. After LinesMax lines, one more element has
// the rest of the text.
func Split(text string) []string {
	var indented bytes.Buffer
	if len(text) <= indentBytesMax && spaces(text) <= spacesMax && json.Indent(&indented, []byte(text), "", "  ") == nil {
		text = indented.String()
	}
	return strings.SplitN(strings.TrimSpace(text), "\n", LinesMax+1)
}

// spaces returns an upper bound of the spaces at the starts of an indented text's lines. It uses no
// json.Decoder, which stops at a number such as 1e999 although json.Indent continues.
func spaces(text string) (n int) {
	depth, inString := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '{' || c == '[':
			depth++
			n += 4 * depth // for its first line and its last
		case c == '}' || c == ']':
			depth = max(depth-1, 0)
		case c == ',':
			n += 2 * depth
		}
	}
	return n
}

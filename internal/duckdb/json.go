package duckdb

import (
	"bytes"
	"encoding/json"
	"regexp"
)

// jsonLines splits DuckDB's output into rows.
type jsonLines struct {
	row     func([]byte) error
	err     error  // of row
	partial []byte // the start of the next line
	other   []byte // the lines that are no rows
}

// textOrWord matches a JSON string, or one of the words that DuckDB writes for the numbers that
// JSON lacks.
var textOrWord = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|-?Infinity|NaN`)

func (j *jsonLines) Write(p []byte) (int, error) {
	for piece := range bytes.Lines(p) {
		if j.partial = append(j.partial, piece...); piece[len(piece)-1] != '\n' {
			break
		}
		if j.err = j.line(j.partial); j.err != nil {
			return 0, j.err
		}
		j.partial = j.partial[:0]
	}
	return len(p), nil
}

func (j *jsonLines) line(text []byte) error {
	switch {
	case text[0] == '\n': // a result without rows
		return nil
	case text[0] != '{':
		j.other = append(j.other, text...)
		return nil
	case json.Valid(text):
		return j.row(text)
	}
	return j.row(textOrWord.ReplaceAllFunc(text, func(match []byte) []byte {
		if match[0] == '"' {
			return match
		}
		return []byte(`"` + string(match) + `"`)
	}))
}

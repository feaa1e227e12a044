package duckdb

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"regexp"
	"strings"
)

var (
	quotedNumber = regexp.MustCompile(`^"-?(0|[1-9]\d*)(\.\d+)?"$`)
	quotedType   = regexp.MustCompile(`"column_type":"(U?HUGEINT|UBIGINT|DECIMAL\(\d+,\d+\))"`)
)

// numericColumns reports which columns are numbers that DuckDB writes as strings. It returns nil
// unless the text is one query, so that no statement runs twice.
func (s *Session) numericColumns(ctx context.Context, query string) (numeric []bool) {
	if query = strings.TrimRight(query, "; \t\r\n"); !strings.Contains(query, ";") {
		lines := &jsonLines{row: func(text []byte) error { numeric = append(numeric, quotedType.Match(text)); return nil }}
		_ = s.run(ctx, strings.NewReader("DESCRIBE "+query), lines, io.Discard, "-batch", "-bail", "-jsonlines") // fails for other statements
	}
	return numeric
}

// unquoteNumbers turns sums and decimals into numbers. It calls numeric only if a row may have one.
func unquoteNumbers(row []byte, numeric func() []bool) (out []byte) {
	in, done := json.NewDecoder(bytes.NewReader(row)), 0
	_, err := in.Token()
	for i := 0; err == nil && in.More(); i++ {
		var cell json.RawMessage
		_, _ = in.Token() // the name; after an error, Decode fails too
		if err = in.Decode(&cell); quotedNumber.Match(cell) && i < len(numeric()) && numeric()[i] {
			end := int(in.InputOffset())
			out, done = append(append(out, row[done:end-len(cell)]...), cell[1:len(cell)-1]...), end
		}
	}
	return append(out, row[done:]...)
}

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

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/csv"
	"encoding/json"
	"io"
	"strconv"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"tidewater/iceberg/sql"
	"tidewater/internal/observe/progress"
)

// alignedRowsMax is how many rows of an answer a table aligns together. They wait in memory.
const alignedRowsMax = 10_000

// answer prints the rows of a query. Unlike other commands, it keeps the names and the order of
// the columns in JSON.
type answer struct {
	*rows
	out     *bufio.Writer
	csv     *csv.Writer // writes to out; if it is set, rows is nil
	columns []sql.Heading
	names   [][]byte // of the columns, in JSON
	count   int
}

func newAnswer(c *cobra.Command, columns []sql.Heading) (*answer, error) {
	a := &answer{out: bufio.NewWriter(c.OutOrStdout()), columns: columns}
	var headings []string
	for _, column := range columns {
		headings, a.names = append(headings, oneLine(column.Name)), append(a.names, appendQuoted(nil, column.Name))
	}
	if format, _ := c.Flags().GetString("format"); format == "csv" {
		a.out.Reset(csvOutput(c))
		a.csv = csv.NewWriter(a.out) // uses this buffer, and has none of its own
		return a, a.csv.Write(headings)
	}
	// Without the buffer, a table takes a system call for each cell.
	defer c.SetOut(c.OutOrStdout())
	c.SetOut(a.out)
	var err error
	a.rows, err = newRows(c, headings...)
	return a, err
}

// csvOutput keeps all characters, except on a terminal.
func csvOutput(c *cobra.Command) io.Writer {
	if progress.IsTerminal(c.OutOrStdout()) {
		return &plainLines{to: c.OutOrStdout()}
	}
	return c.OutOrStdout()
}

func (a *answer) flush() error {
	if a.csv != nil {
		a.csv.Flush()
	} else if err := a.rows.flush(); err != nil {
		return err
	}
	return a.out.Flush()
}

// add prints a row. nil is NULL.
func (a *answer) add(cells []*string) error {
	if a.count++; a.csv == nil && a.json != nil {
		return a.json.Encode(a.object(cells))
	}
	texts := make([]string, len(cells))
	for i, cell := range cells {
		if a.csv == nil {
			texts[i] = oneLine(*cmp.Or(cell, new("NULL")))
		} else if cell != nil {
			texts[i] = *cell
		}
	}
	if a.csv != nil {
		return a.csv.Write(texts)
	}
	if a.line(texts); a.count%alignedRowsMax == 0 {
		return a.flush()
	}
	return nil
}

func (a *answer) object(cells []*string) json.RawMessage {
	object := []byte{'{'}
	for i, cell := range cells {
		if i > 0 {
			object = append(object, ',')
		}
		column := a.columns[i]
		object = append(append(object, a.names[i]...), ':')
		switch {
		case cell == nil:
			object = append(object, "null"...)
		case column.JSON || column.Number && json.Valid([]byte(*cell)): // NaN is no number in JSON
			object = append(object, *cell...)
		default:
			object = appendQuoted(object, *cell)
		}
	}
	return append(object, '}')
}

func appendQuoted(to []byte, text string) []byte {
	quoted, _ := json.Marshal(text) // a string never fails
	return append(to, quoted...)
}

// oneLine escapes the characters that would break a table, or that a terminal would obey.
func oneLine(text string) string {
	if !strings.ContainsFunc(text, unicode.IsControl) {
		return text
	}
	var line strings.Builder
	for _, r := range text {
		if unicode.IsControl(r) {
			line.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		} else {
			line.WriteRune(r)
		}
	}
	return line.String()
}

// plainLines passes each line through oneLine, so that no record controls the terminal.
type plainLines struct {
	to      io.Writer
	partial []byte // the start of the next line
}

// Write implements io.Writer.
func (p *plainLines) Write(b []byte) (int, error) {
	for piece := range bytes.Lines(b) {
		if p.partial = append(p.partial, piece...); piece[len(piece)-1] != '\n' {
			break
		}
		if err := p.flush(); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// flush writes the line that has begun, if any.
func (p *plainLines) flush() (err error) {
	if len(p.partial) > 0 {
		_, err = io.WriteString(p.to, oneLine(strings.TrimSuffix(string(p.partial), "\n"))+"\n")
		p.partial = p.partial[:0]
	}
	return err
}

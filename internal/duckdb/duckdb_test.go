package duckdb

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidewater/internal/objstore"
)

// scripted returns a session whose program is a shell script. test/e2e/query.py uses the real one.
func scripted(t *testing.T, script string) *Session {
	t.Helper()
	program := filepath.Join(t.TempDir(), "duckdb")
	if err := os.WriteFile(program, []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}
	return &Session{Program: program, Catalog: "http://catalog", Credential: "alice:it's hidden", S3: &objstore.Config{SecretKey: "hidden key"}}
}

func TestSecretsAreOnlyInThePipe(t *testing.T) {
	temporary := t.TempDir()
	s := scripted(t, `echo "$@"; env; for setup; do :; done; test -p "$setup" && cat "$setup" >&2`)
	t.Setenv("TMPDIR", temporary)
	var visible, setup strings.Builder
	if err := s.Table(t.Context(), "SELECT 1", &visible, &setup); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(visible.String(), "hidden") {
		t.Error("the arguments or the environment have a secret")
	}
	for _, want := range []string{"CLIENT_SECRET 'it''s hidden'", "SECRET 'hidden key'"} {
		if !strings.Contains(setup.String(), want) {
			t.Errorf("the setup lacks %s:\n%s", want, &setup)
		}
	}
	if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
		t.Errorf("temporary files are left: %v, %v", left, err)
	}
}

// The program never opens the pipe, and also fails to load the extensions.
func TestEarlyFailureIsExplained(t *testing.T) {
	if err := scripted(t, "exit 1").Table(t.Context(), "SELECT 1", io.Discard, io.Discard); !errors.Is(err, ErrNoExtensions) {
		t.Errorf("got %v, want %v", err, ErrNoExtensions)
	}
}

func TestRowsAreValidJSONHoweverTheOutputIsSplit(t *testing.T) {
	const output = `{"a":NaN,"b":"\"NaN","c":-Infinity}` + "\n\nplan\n{}\n"
	want := []string{`{"a":"NaN","b":"\"NaN","c":"-Infinity"}` + "\n", "{}\n"}
	for size := 1; size <= len(output); size++ {
		var rows []string
		lines := &jsonLines{row: func(row []byte) error {
			rows = append(rows, string(row))
			return nil
		}}
		for piece := range slices.Chunk([]byte(output), size) {
			if _, err := lines.Write(piece); err != nil {
				t.Fatal(err)
			}
		}
		if !slices.Equal(rows, want) || string(lines.other) != "plan\n" {
			t.Fatalf("in pieces of %d bytes, the rows are %q and the rest is %q", size, rows, lines.other)
		}
	}
}

func TestOnlyNumericColumnsLoseTheirQuotes(t *testing.T) {
	got := unquoteNumbers([]byte(`{"s":"12","s":"12","o":{"s":"1"},"d":"-0.50","n":null}`), func() []bool { return []bool{true, false, false, true, true} })
	if want := `{"s":12,"s":"12","o":{"s":"1"},"d":-0.50,"n":null}`; string(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// Package duckdb runs the user's own duckdb program, attached to an Iceberg catalog and logged in.
// Only `tidewater sql` uses it. A broker must not: DuckDB's SQL can read files and open
// connections.
//
// The setup has passwords and keys, so it is in no argument, variable or file. DuckDB reads it from
// a named pipe in a private directory. An inherited descriptor would be simpler, but the launcher
// that pip installs as duckdb does not pass descriptors on.
//
// One goroutine writes the pipe, and ends when the program has read it or has ended.
package duckdb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"tidewater/internal/objstore"
)

// CatalogName is the name under which the catalog is attached.
const CatalogName = "tidewater"

// stopWait is how long DuckDB may take to end after a signal.
const stopWait = 5 * time.Second

// extensions are those that DuckDB needs for Iceberg tables, each after those that it needs itself.
var extensions = []string{"avro", "httpfs", "iceberg"}

// ErrNoExtensions means that DuckDB has failed before it could read a statement.
var ErrNoExtensions = errors.New("DuckDB cannot load its extensions")

// Find returns the path of the program, or "" if it is not on the PATH.
func Find() string {
	path, err := exec.LookPath("duckdb")
	if err != nil {
		return ""
	}
	return path
}

// Session says how DuckDB reaches the tables.
type Session struct {
	// Program is the result of Find.
	Program string
	// Catalog is the URI of the catalog. Warehouse may be empty.
	Catalog, Warehouse string
	// Token is a bearer token, and Credential is "user:password". At most one is set.
	Token, Credential string
	// CAFile has the certificates that DuckDB trusts instead of the system's. It may be empty.
	CAFile string
	// Namespace is where DuckDB looks for a table without one. It must exist, or be empty.
	Namespace string
	// S3 has the endpoint, region and keys of the bucket. It is nil for other stores.
	S3 *objstore.Config
	// Vended makes DuckDB use the keys that the catalog has for each table.
	Vended bool
	// Header is the name of a header that each request to the catalog gets, or empty.
	Header string
	// Keys are for the tables for which a catalog with Vended has none. They may be nil.
	Keys *objstore.Config
	// Reachable are the prefixes of all URIs that DuckDB may open, in addition to the catalog. Nil
	// allows all files and addresses. The writer of a table can name any of them in its manifests.
	Reachable []string
}

// setup returns the statements that attach the catalog. They print nothing.
func (s *Session) setup() string {
	lines := []string{".startup_text none", ".output /dev/null"} // the first must be the first line
	for _, name := range extensions {
		lines = append(lines, fmt.Sprintf("INSTALL %[1]s; LOAD %[1]s;", name)) // INSTALL downloads only what is missing
	}
	lines = append(lines, "SET TimeZone = 'UTC';", "SET enable_server_cert_verification = true;")
	if s.CAFile != "" {
		lines = append(lines, "SET ca_cert_file = "+quote(s.CAFile)+";")
	}
	if s.S3 != nil {
		lines = append(lines, "CREATE SECRET tidewater_bucket ("+s3Options(s.S3)+");")
	}
	if k := s.Keys; k != nil { // DuckDB takes what a table's secret lacks from these settings
		lines = append(lines, fmt.Sprintf("SET s3_access_key_id = %s; SET s3_secret_access_key = %s; SET s3_session_token = %s;",
			quote(k.AccessKey), quote(k.SecretKey), quote(k.SessionToken)))
	}
	login := "AUTHORIZATION_TYPE 'none'"
	if user, password, ok := strings.Cut(s.Credential, ":"); ok {
		login = "CLIENT_ID " + quote(user) + ", CLIENT_SECRET " + quote(password) + ", OAUTH2_SERVER_URI " + quote(s.Catalog+"/v1/oauth/tokens")
	} else if s.Token != "" {
		login = "TOKEN " + quote(s.Token)
	}
	if s.Header != "" {
		login += ", EXTRA_HTTP_HEADERS MAP {" + quote(s.Header) + ": 'true'}"
	}
	if !s.Vended {
		login += ", ACCESS_DELEGATION_MODE 'none'" // without this mode, DuckDB ignores its secrets for the bucket
	}
	lines = append(lines, fmt.Sprintf("ATTACH %s AS %s (TYPE iceberg, ENDPOINT %s, %s);", quote(s.Warehouse), CatalogName, quote(s.Catalog), login))
	if s.Namespace != "" {
		lines = append(lines, fmt.Sprintf(`USE %s."%s";`, CatalogName, strings.ReplaceAll(s.Namespace, `"`, `""`)))
	}
	return strings.Join(append(append(lines, s.confinement()...), ".output\n"), "\n")
}

// confinement returns the statements that limit DuckDB to Reachable, for good.
func (s *Session) confinement() []string {
	if s.Reachable == nil {
		return nil
	}
	// Afterwards, DuckDB can neither read the user's persistent secrets nor load an extension.
	lines, allowed := []string{"SELECT count(*) FROM duckdb_secrets();"}, []string{quote(s.Catalog + "/")}
	for _, prefix := range s.Reachable {
		if allowed = append(allowed, quote(prefix)); strings.HasPrefix(prefix, "abfss://") {
			lines = append(lines, "INSTALL azure; LOAD azure;")
		}
	}
	return append(lines,
		"SET s3_url_compatibility_mode = true;", // or the text after a "?" in a path could name another endpoint
		"SET allowed_paths = ['data'];",         // CREATE TABLE AS makes this local folder, and leaves it empty
		"SET allowed_directories = ["+strings.Join(allowed, ", ")+"];", "SET enable_external_access = false;")
}

func s3Options(c *objstore.Config) string {
	options := "TYPE s3"
	add := func(name, value string) {
		if value != "" {
			options += ", " + name + " " + quote(value)
		}
	}
	add("KEY_ID", c.AccessKey)
	add("SECRET", c.SecretKey)
	add("SESSION_TOKEN", c.SessionToken)
	add("REGION", c.Region)
	if u, err := url.Parse(c.Endpoint); err == nil && u.Host != "" {
		add("ENDPOINT", u.Host)
		add("USE_SSL", fmt.Sprint(u.Scheme == "https"))
	}
	if !c.VirtualHost {
		add("URL_STYLE", "path")
	}
	return options
}

func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// Table runs statements, and prints their results as aligned tables. DuckDB writes its own errors
// to stderr.
func (s *Session) Table(ctx context.Context, statements string, stdout, stderr io.Writer) error {
	return s.run(ctx, strings.NewReader(statements), stdout, stderr, "-batch", "-bail", "-column")
}

// CSV is Table that prints CSV, with nothing for NULL.
func (s *Session) CSV(ctx context.Context, statements string, stdout, stderr io.Writer) error {
	return s.run(ctx, strings.NewReader(statements), stdout, stderr, "-batch", "-bail", "-csv", "-nullvalue", "")
}

// JSON is Table that calls row with each row as a JSON object. Other output, such as that of
// EXPLAIN, goes to stderr.
func (s *Session) JSON(ctx context.Context, statements string, row func([]byte) error, stderr io.Writer) error {
	numeric := sync.OnceValue(func() []bool { return s.numericColumns(ctx, statements) })
	lines := &jsonLines{row: func(text []byte) error { return row(unquoteNumbers(text, numeric)) }}
	err := s.run(ctx, strings.NewReader(statements), lines, stderr, "-batch", "-bail", "-jsonlines")
	if lines.err != nil {
		return lines.err
	}
	_, errOther := stderr.Write(lines.other)
	return errors.Join(err, errOther)
}

// Shell runs DuckDB's shell on the process's own terminal. Ctrl-C there ends a query and not the
// shell, so only SIGTERM is passed on.
func (s *Session) Shell() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	// The child inherits this. Without it, Ctrl-C makes pip's launcher kill DuckDB, which has a
	// handler of its own.
	signal.Ignore(os.Interrupt)
	err := s.run(ctx, os.Stdin, os.Stdout, os.Stderr)
	// DuckDB also exits with 1 if a person has corrected or interrupted a statement long before.
	if exited, ok := errors.AsType[*exec.ExitError](err); ok && exited.ExitCode() == 1 && isTerminal(os.Stdin) {
		return nil
	}
	return err
}

func isTerminal(f *os.File) bool {
	_, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	return err == nil
}

func (s *Session) run(ctx context.Context, stdin io.Reader, stdout, stderr io.Writer, args ...string) error {
	path, remove, err := offer(s.setup())
	if err != nil {
		return fmt.Errorf("make a pipe for the setup of DuckDB: %w (set $TMPDIR to a directory that you can write)", err)
	}
	defer remove()
	c := exec.CommandContext(ctx, s.Program, append(args, "-init", path)...)
	c.Stdin, c.Stdout, c.Stderr = stdin, stdout, stderr
	c.Cancel, c.WaitDelay = func() error { return c.Process.Signal(syscall.SIGTERM) }, stopWait
	err = c.Run()
	switch exited := (*exec.ExitError)(nil); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case !errors.As(err, &exited):
		return fmt.Errorf("run %s: %w", s.Program, err)
	case !s.hasExtensions(ctx):
		return fmt.Errorf("%w %s. It downloads them once, so run this command again with access to the "+
			"internet. Or copy their files here, and run: duckdb -c \"INSTALL 'FILE'\" (see docs/sql.md)", ErrNoExtensions, strings.Join(extensions, ", "))
	}
	return fmt.Errorf("DuckDB failed with the message above (%w)", err)
}

func (s *Session) hasExtensions(ctx context.Context) bool {
	load := "LOAD " + strings.Join(extensions, "; LOAD ")
	return exec.CommandContext(ctx, s.Program, "-init", os.DevNull, "-batch", "-c", load).Run() == nil
}

// offer returns the path of a pipe from which one reader gets the text.
func offer(text string) (path string, remove func(), _ error) {
	dir, err := os.MkdirTemp("", "tidewater-sql-") // only its owner can enter it
	if err != nil {
		return "", nil, err
	}
	path = filepath.Join(dir, "setup")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		return "", nil, errors.Join(err, os.Remove(dir))
	}
	var writing sync.WaitGroup
	writing.Go(func() {
		// This waits for a reader. After an error DuckDB has no catalog, and reports that.
		if pipe, err := os.OpenFile(path, os.O_WRONLY, 0); err == nil {
			_ = os.RemoveAll(dir) // both ends are open, and a signal may end this process at any time
			_, _ = pipe.WriteString(text)
			_ = pipe.Close()
		}
	})
	return path, func() {
		// If DuckDB has not opened the pipe, the writer needs another reader to end.
		pipe, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if err == nil {
			defer pipe.Close()
		}
		if err == nil || errors.Is(err, os.ErrNotExist) { // the writer has removed it
			writing.Wait()
		}
		_ = os.RemoveAll(dir) // it has no data
	}, nil
}

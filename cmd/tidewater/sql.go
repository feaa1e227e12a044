package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/sql"
	"tidewater/internal/duckdb"
	"tidewater/internal/objstore"
)

// The values of --engine.
const (
	engineAuto    = "auto"
	engineBuiltIn = "builtin"
	engineDuckDB  = "duckdb"
)

// Advice in errors.
const (
	installDuckDB = "put duckdb on the PATH, for example with 'pip install duckdb-cli==1.5.5'"
	passQuery     = `pass a query, such as "select * from orders limit 10"`
)

func sqlCommand() *cobra.Command {
	var engine string
	c := &cobra.Command{
		Use:   "sql [QUERY]",
		Short: "Query tables with SQL",
		Long: `Answers a query on the tables of the catalog, with all records that were acked before it.
A table without a namespace is the table of the topic with that name.

The built-in engine needs no other software. It takes DuckDB's dialect on one table: expressions,
aggregates, the usual functions, SHOW TABLES and DESCRIBE, but no joins, subqueries or windows.
--format also takes csv.

If duckdb is on the PATH, it answers all other queries, and without a query the command opens
its shell. Standard error says which engine answered. The query - is read from standard input.`,
		Example: `  tidewater sql "select carrier, avg(dep_delay) from flights group by 1"
  tidewater sql "select * from flights order by kafka_timestamp desc limit 5" -o json
  tidewater sql "select reason, count(*) from flights__dlq group by 1"
  tidewater sql`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 {
				return errors.New("put the whole query in one pair of quotes")
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error { return runSQL(c, engine, args) },
	}
	addCatalog(c)
	c.Flags().StringVar(&engine, "engine", engineAuto, "builtin, duckdb, or auto: the built-in engine if it can answer, and otherwise DuckDB")
	c.Flags().Bool("external-access", false,
		"let DuckDB use local files, other addresses and further extensions; the writers of the queried tables can then make it open these, too")
	return c
}

func runSQL(c *cobra.Command, engine string, args []string) error {
	program := duckdb.Find()
	switch {
	case engine != engineAuto && engine != engineBuiltIn && engine != engineDuckDB:
		return usageError{fmt.Errorf("--engine %q: want auto, builtin or duckdb", engine)}
	case engine == engineDuckDB && program == "":
		return errors.New("--engine duckdb: DuckDB is not installed; " + installDuckDB)
	case len(args) == 0 && engine == engineBuiltIn:
		return usageError{errors.New("the built-in engine has no shell: pass a query, or - to read it from standard input")}
	case len(args) == 0 && program == "":
		return usageError{errors.New(passQuery + ". For a shell, " + installDuckDB)}
	case len(args) == 0:
		return openDuckDBShell(c, program)
	}
	text := args[0]
	if text == "-" {
		all, err := io.ReadAll(c.InOrStdin())
		if err != nil {
			return fmt.Errorf("read the query from standard input: %w", err)
		}
		text = string(all)
	}
	switch {
	case strings.TrimSpace(text) == "":
		return usageError{errors.New("the query is empty; " + passQuery)}
	case engine == engineDuckDB:
		return askDuckDB(c, program, text)
	case engine == engineBuiltIn || program == "":
		return askOnlyBuiltIn(c, text, program != "")
	}
	return askEither(c, program, text)
}

// askOnlyBuiltIn says how to get full SQL if the query may need it.
func askOnlyBuiltIn(c *cobra.Command, text string, hasDuckDB bool) error {
	err := askBuiltIn(c, text)
	switch fault, ok := faultInQuery(text, err); {
	case !ok:
		return err
	case hasDuckDB:
		return usageError{fmt.Errorf("%s\nFor full SQL, leave out --engine", fault)}
	default:
		return usageError{fmt.Errorf("%s\nFor full SQL, %s", fault, installDuckDB)}
	}
}

// askEither passes a query to DuckDB if the built-in engine has refused it without printing a row.
func askEither(c *cobra.Command, program, text string) error {
	err := askBuiltIn(c, text)
	fault, ok := faultInQuery(text, err)
	// A name with a dot may be DuckDB's own, such as information_schema.tables.
	if missing, is := errors.AsType[noTableError](err); is && len(missing.names) > 1 {
		fault, ok = "The "+missing.Error(), true
	}
	if !ok {
		return err
	}
	if err = askDuckDB(c, program, text); err == nil || c.Context().Err() != nil {
		return err
	}
	// If DuckDB has read a query in full SQL, its own message is the better one.
	if _, errSubset := sql.ParseAnyLength(text); errSubset == nil || errors.Is(err, duckdb.ErrNoExtensions) {
		return fmt.Errorf("%w\nThe built-in engine cannot answer either. %s", err, fault)
	}
	return err
}

// faultInQuery describes an error that is about the text of the query. Only those have a place.
func faultInQuery(query string, err error) (fault string, ok bool) {
	refused, ok := errors.AsType[*sql.Error](err)
	if !ok || refused.From < 0 {
		return "", false
	}
	return pointAt(query, refused), true
}

// pointAt returns the text of an error, and the line of the query with marks under the fault.
func pointAt(query string, e *sql.Error) string {
	start := strings.LastIndexByte(query[:e.From], '\n') + 1
	line, _, _ := strings.Cut(query[start:], "\n")
	before, fault := query[start:e.From], query[e.From:min(e.To, start+len(line))]
	return fmt.Sprintf("%s\n  %s\n  %s%s", e.Text, strings.ReplaceAll(line, "\t", " "),
		strings.Repeat(" ", utf8.RuneCountInString(before)), strings.Repeat("^", max(utf8.RuneCountInString(fault), 1)))
}

func askBuiltIn(c *cobra.Command, text string) error {
	q, err := sql.ParseAnyLength(text)
	if err != nil {
		return err
	}
	t, loaded, err := tableOfQuery(c, q)
	if err != nil {
		return err
	}
	stream, err := q.Stream(t)
	if err != nil {
		return err
	}
	out, err := newAnswer(c, stream.Columns)
	if err != nil {
		return err
	}
	if err := stream.Each(c.Context(), out.add); err != nil {
		if fault, ok := faultInQuery(text, err); ok && out.count == 0 || t == nil {
			return err
		} else if ok {
			err = errors.New(fault) // DuckDB must not print the first rows again
		}
		_ = out.out.Flush() // completes the last line; the query's error matters more
		return deniedFiles(loaded, fmt.Errorf("query %s: %w", t.Ident, err))
	}
	if err := out.flush(); err != nil {
		return err
	}
	fmt.Fprintf(c.ErrOrStderr(), "%s, answered by the built-in engine\n", count(out.count, "row"))
	if t != nil && q.Kind() == sql.Select {
		printDeviations(c, loaded)
	}
	return nil
}

// tableOfQuery returns nil if the query needs no table. For SHOW TABLES, it sets their names.
func tableOfQuery(c *cobra.Command, q *sql.Query) (*scan.Table, *catalog.Table, error) {
	if q.Table() == "" && q.Kind() != sql.ShowTables {
		return nil, nil, nil
	}
	client, err := openCatalog(c)
	if err != nil {
		return nil, nil, err
	} else if q.Table() != "" {
		return openTable(c.Context(), client, q.Table())
	}
	tables, err := client.ListTables(c.Context(), catalog.Namespace{topicsNamespace})
	for _, ident := range tables {
		q.Tables = append(q.Tables, ident.Name)
	}
	if errors.Is(err, catalog.ErrNoNamespace) {
		err = nil
	}
	return nil, nil, err
}

func askDuckDB(c *cobra.Command, program, text string) error {
	s, err := duckDBSession(c, program)
	if err != nil {
		return err
	}
	format, err := c.Flags().GetString("format")
	if err != nil {
		return err
	}
	// Errors can quote a record, too.
	stdout, stderr := &plainLines{to: c.OutOrStdout()}, &plainLines{to: c.ErrOrStderr()}
	if out := newEncoder(c.OutOrStdout(), format); out != nil {
		err = s.JSON(c.Context(), text, func(row []byte) error { return out.Encode(json.RawMessage(row)) }, stderr)
	} else if format == "csv" {
		err = s.CSV(c.Context(), text, csvOutput(c), stderr)
	} else {
		err = s.Table(c.Context(), text, stdout, stderr)
	}
	if err = cmp.Or(err, stdout.flush(), stderr.flush()); err == nil {
		fmt.Fprintln(c.ErrOrStderr(), "answered by DuckDB")
		if err := printNamedDeviations(c, text); err != nil {
			fmt.Fprintf(c.ErrOrStderr(), "note: failed to check whether the tables differ from their sources: %v\n", err)
		}
	}
	return err
}

func openDuckDBShell(c *cobra.Command, program string) error {
	s, err := duckDBSession(c, program)
	if err != nil {
		return err
	}
	fmt.Fprintf(c.ErrOrStderr(), "This is DuckDB's shell, with %s attached as %s. Try SHOW TABLES; and leave with Ctrl-D.\n", s.Catalog, duckdb.CatalogName)
	return s.Shell()
}

// duckDBSession logs in to the catalog first, so that a wrong address or password has the same
// message with both engines.
func duckDBSession(c *cobra.Command, program string) (*duckdb.Session, error) {
	cfg, err := catalogConfig(c)
	if err != nil {
		return nil, err
	}
	cfg.Header[catalog.HeaderExternal] = "true"
	client, err := connectCatalog(c, cfg)
	if err != nil {
		return nil, err
	}
	s := &duckdb.Session{Program: program, Catalog: client.URI(), Warehouse: cfg.Warehouse, Token: cfg.Token, Credential: cfg.Credential,
		CAFile: flagOr(c, "tls-ca", tlsCAEnv)}
	if open, _ := c.Flags().GetBool("external-access"); !open {
		s.Reachable = tablePrefixes(client)
	}
	switch _, err := client.ListTables(c.Context(), catalog.Namespace{topicsNamespace}); {
	case err == nil:
		s.Namespace = topicsNamespace
	case !errors.Is(err, catalog.ErrNoNamespace) && !errors.Is(err, catalog.ErrDenied):
		return nil, err
	}
	if hasExternalTables(client) {
		return s, addExternalTables(s, client)
	}
	if s.Vended = client.VendsCredentials() && client.Properties()["s3.path-style-access"] != "" && !hasBucketKey(); !s.Vended {
		s.S3, err = duckDBBucket(client)
	}
	return s, err
}

// tablePrefixes returns the prefixes of the files of all tables.
func tablePrefixes(client *rest.Client) (prefixes []string) {
	root := client.Properties()[catalog.ConfigRoot]
	if root != "" {
		prefixes = append(prefixes, root+"/")
	}
	if root == "" || hasExternalTables(client) {
		prefixes = append(prefixes, "s3://", "s3a://", "gs://") // another catalog chooses the bucket
	}
	return prefixes
}

// addExternalTables lets DuckDB read the tables in external catalogs, with the keys of the process.
func addExternalTables(s *duckdb.Session, client *rest.Client) error {
	// Each table may be in another store, and DuckDB takes that from a load only with Vended. But with
	// Vended it ignores the user's secrets, which the cluster's tables need outside S3.
	s.Header, s.Vended = catalog.HeaderExternal, client.Properties()["s3.path-style-access"] != ""
	keys, err := objstore.Config{}.WithKeys()
	if err != nil {
		return fmt.Errorf("find a key for the external tables: %w (set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)", err)
	}
	s.Keys = &keys
	return nil
}

// duckDBBucket returns the settings and keys that the built-in engine would use for S3, or nil if
// the tables are in another store.
func duckDBBucket(client *rest.Client) (*objstore.Config, error) {
	cfg := s3Config(client.Properties())
	if cfg.Region == "" && cfg.Endpoint == "" {
		return nil, nil
	}
	cfg, err := cfg.WithKeys()
	if err != nil {
		return nil, fmt.Errorf("find a key for the bucket: %w (set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)", err)
	}
	return &cfg, nil
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/locate"
	"tidewater/internal/objstore"
)

func tableCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "table",
		Short: "List, describe and maintain the Iceberg tables of topics",
	}
	addCatalog(c)
	c.AddCommand(tableList(), tableDescribe(), tableCheck(), tableOffsets(), tableResolve(), tableOptimize(), tableExpire(), tableClean(), tableReplay())
	c.AddCommand(tableRebuild(), tableDrop())
	return c
}

// addCatalog adds the flags with the address of the catalog.
func addCatalog(c *cobra.Command) {
	addBrokers(c)
	f := c.PersistentFlags()
	f.String("catalog", "", "URI of the Iceberg REST catalog; that of the cluster if empty")
	f.String("catalog-token", "", "bearer token for the catalog")
	f.String("warehouse", "", "warehouse in the catalog")
}

// openCatalog logs in to the catalog, with the same user and TLS settings as to Kafka, and asks for
// its configuration.
func openCatalog(c *cobra.Command) (*rest.Client, error) {
	cfg, err := catalogConfig(c)
	if err != nil {
		return nil, err
	}
	return connectCatalog(c, cfg)
}

// catalogConfig returns the address and the login that the flags name.
func catalogConfig(c *cobra.Command) (rest.Config, error) {
	// The header overrides tidewater.iceberg.load.lag.ms, which is meant for engines that poll.
	cfg := rest.Config{Now: time.Now, Header: map[string]string{"Cache-Control": "no-cache"}}
	if !hasBucketKey() {
		cfg.Header["X-Iceberg-Access-Delegation"], cfg.Header[catalog.HeaderReadOnly] = "vended-credentials,remote-signing", "true"
	}
	for name, to := range map[string]*string{"catalog-token": &cfg.Token, "warehouse": &cfg.Warehouse} {
		v, err := c.Flags().GetString(name)
		if err != nil {
			return cfg, err
		}
		*to = v
	}
	named, found, err := findService(c, locate.Catalog)
	if err != nil {
		return cfg, err
	}
	cfg.URI, cfg.HTTP = found[0].URL, named.HTTP(locate.Catalog)
	if cfg.Token != "" && found[0].NoToken != nil {
		return cfg, found[0].NoToken
	}
	if cfg.Token == "" {
		user, password, err := userAndPassword(c)
		if err != nil {
			return cfg, err
		}
		if user != "" {
			if err := found[0].NoPassword; err != nil {
				return cfg, err
			}
			cfg.Credential = user + ":" + password
		}
	}
	if err := cfg.Validate(); err != nil {
		return cfg, usageError{err}
	}
	return cfg, nil
}

// hasBucketKey reports whether the user has set a key for the bucket. It takes precedence over the
// catalog's keys for single tables.
func hasBucketKey() bool {
	return cmp.Or(os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AZURE_STORAGE_KEY"), os.Getenv("AZURE_STORAGE_SAS_TOKEN")) != ""
}

func connectCatalog(c *cobra.Command, cfg rest.Config) (*rest.Client, error) {
	client, err := rest.Open(c.Context(), cfg)
	switch {
	case errors.Is(err, catalog.ErrDenied) && cfg.Token+cfg.Credential == "":
		return nil, fmt.Errorf("%w (the catalog needs a login: set --user and --password-file, or $%s and $%s)", err, userEnv, passwordFileEnv)
	case errors.Is(err, catalog.ErrDenied):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("%w (is the catalog running? name the cluster with --brokers, or set --catalog)", err)
	}
	return client, nil
}

// topicsNamespace is the default namespace for the tables of topics.
const topicsNamespace = "topics"

// tableNames returns the tables that a name on the command line may mean, the likeliest first. A
// name without a dot is a table of the topics' namespace. One with a dot is NAMESPACE.TABLE, or a
// topic such as shop.orders, whose table is topics.shop_orders.
func tableNames(name string) []string {
	ofTopic := topicsNamespace + "." + strings.ReplaceAll(name, ".", "_")
	if strings.Contains(name, ".") {
		return []string{name, ofTopic}
	}
	return []string{ofTopic}
}

// tableHelp says how a topic becomes a table.
const tableHelp = "a topic gets a table from 'topic create --table', or when tidewater.iceberg.mode is set: see 'tidewater topic alter --help'"

// viewHelp is for a name that may be that of a view.
const viewHelp = "this command does not read views"

// openTable loads a table, and opens its files with the settings from the catalog.
func openTable(ctx context.Context, client *rest.Client, name string) (*scan.Table, *catalog.Table, error) {
	c := rest.NewReader(client, tableFiles)
	t, err := loadTable(ctx, c, name)
	if err != nil {
		return nil, nil, err
	}
	files, err := c.Files(t)
	if err != nil {
		return nil, nil, err
	}
	return scan.At(files, t.Ident, t.Metadata), t, nil
}

// loadTable loads the first table that exists of those that a name may mean.
func loadTable(ctx context.Context, c catalog.Catalog, name string) (*catalog.Table, error) {
	names := tableNames(name)
	for i, name := range names {
		ident, err := catalog.ParseIdent(name)
		if err != nil {
			return nil, usageError{fmt.Errorf("table %q: want NAMESPACE.TABLE such as topics.orders, or a topic", name)}
		}
		t, err := c.LoadTable(ctx, ident)
		if i > 0 && errors.Is(err, catalog.ErrDenied) {
			// The catalog also denies tables that do not exist, and the user may never have meant this one.
			return nil, fmt.Errorf("table %s does not exist (%s). If you mean the topic of this name: %w", names[0], viewHelp, err)
		}
		if !errors.Is(err, catalog.ErrNoTable) {
			return t, err
		}
	}
	return nil, noTableError{names}
}

// noTableError has the results of tableNames, if none of these tables exists.
type noTableError struct{ names []string }

func (e noTableError) Error() string {
	if strings.HasSuffix(e.names[0], snapshot.DeadSuffix) {
		return fmt.Sprintf("table %s does not exist (a topic in mode auto gets it with its first dead letter; see 'tidewater table list')", e.names[0])
	}
	help := tableHelp
	if len(e.names) > 1 {
		help = viewHelp + "; " + help
	}
	return fmt.Sprintf("table %s does not exist (see 'tidewater table list'; %s)", strings.Join(e.names, " or "), help)
}

// tableFiles is the bucket that holds a table, by the catalog's configuration.
func tableFiles(t *catalog.Table) (tablefs.FS, error) {
	u, err := url.Parse(t.Metadata.Location())
	if err == nil && u.Scheme == "file" {
		// This machine must have the directory under the same path as the brokers.
		return tablefs.FS{Store: objstore.OpenDir("/"), Root: "file://"}, nil
	}
	if err == nil && (u.Scheme == objstore.SchemeGCS || u.Scheme == objstore.SchemeAzure) {
		return cloudFiles(t, u)
	}
	if err != nil || u.Scheme != "s3" {
		return tablefs.FS{}, fmt.Errorf("table %s is at %s: only s3://, gs://, abfss:// and file:// locations are supported", t.Ident, t.Metadata.Location())
	}
	cfg := s3Config(t.Config)
	cfg.Bucket, cfg.Sign = u.Host, t.Sign
	store, err := objstore.OpenS3(cfg)
	if err != nil {
		return tablefs.FS{}, fmt.Errorf("open the bucket of table %s: %w", t.Ident, err)
	}
	return tablefs.FS{Store: store, Root: "s3://" + u.Host, Concurrent: parallel.AtMost(tablefs.RequestsMax)}, nil
}

// s3Config returns the settings for S3 among the properties that a catalog passes.
func s3Config(properties map[string]string) objstore.Config {
	return objstore.Config{
		Endpoint: properties["s3.endpoint"], Region: properties["s3.region"], VirtualHost: properties["s3.path-style-access"] == "false",
		AccessKey: properties["s3.access-key-id"], SecretKey: properties["s3.secret-access-key"], SessionToken: properties["s3.session-token"],
	}
}

// onTable makes a command of work on the table that its first argument names.
func onTable(do func(c *cobra.Command, rows *scan.Table, loaded *catalog.Table, args []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		client, err := openCatalog(c)
		if err != nil {
			return err
		}
		rows, loaded, err := openTable(c.Context(), client, args[0])
		if err != nil {
			return err
		}
		return deniedFiles(loaded, do(c, rows, loaded, args))
	}
}

// deniedFiles adds what to do if the catalog passed no key for the bucket and this machine has
// none.
func deniedFiles(t *catalog.Table, err error) error {
	if !errors.Is(err, objstore.ErrDenied) || t.Config["s3.access-key-id"] != "" {
		return err
	}
	// This text replaces the one for denied buckets in main, which is for brokers.
	if at := t.Metadata.Location(); strings.HasPrefix(at, "gs:") || strings.HasPrefix(at, "abfss:") {
		return fmt.Errorf("%v (use credentials that can read the table's files: see docs/operations/stores.md)", err)
	}
	if t.Config["s3.remote-signing-enabled"] == "true" {
		return fmt.Errorf("the bucket refuses a read that the catalog has signed; check the brokers' key and catalog-s3-endpoint\n%v", err)
	}
	return fmt.Errorf("cannot read table %s: the bucket denies access; set catalog-credentials on the brokers, "+
		"or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to a key for the table's files", t.Ident)
}

// hasExternalTables reports whether the cluster's topics may have tables in external catalogs.
func hasExternalTables(client *rest.Client) bool {
	return client.Properties()[catalog.ConfigExternal] != ""
}

// openForLists is openCatalog for a client whose lists have topics and external tables.
func openForLists(c *cobra.Command) (*rest.Client, error) {
	cfg, err := catalogConfig(c)
	if err != nil {
		return nil, err
	}
	cfg.Header[catalog.HeaderExternal] = "true"
	return connectCatalog(c, cfg)
}

func tableList() *cobra.Command {
	return &cobra.Command{
		Use:   "list [NAMESPACE]",
		Short: "List the tables of a namespace (topics, if none is named)",
		Args:  cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			client, err := openForLists(c)
			if err != nil {
				return err
			}
			namespace := topicsNamespace
			if len(args) == 1 {
				namespace = args[0]
			}
			tables, err := client.List(c.Context(), strings.Split(namespace, "."))
			if errors.Is(err, catalog.ErrNoNamespace) {
				return fmt.Errorf("namespace %s does not exist; tables of topics are in namespace %s by default (%s)", namespace, topicsNamespace, tableHelp)
			}
			if err != nil {
				return err
			}
			columns := []string{"Table", "Topic", "Detached"}
			if hasExternalTables(client) {
				columns = append(columns, "External catalog")
			}
			r, err := newRows(c, columns...)
			if err != nil {
				return err
			}
			for _, t := range tables {
				if err := r.add([]any{t.String(), t.Topic, t.Detached, t.Catalog}[:len(columns)]...); err != nil {
					return err
				}
			}
			return r.flush()
		},
	}
}

func tableDescribe() *cobra.Command {
	return &cobra.Command{
		Use:   "describe TABLE",
		Short: "Show a table's columns and location",
		Args:  cobra.ExactArgs(1),
		RunE: onTable(func(c *cobra.Command, _ *scan.Table, t *catalog.Table, args []string) error {
			r, err := newRows(c, "Column", "Type", "Required")
			if err != nil {
				return err
			}
			for _, f := range t.Metadata.CurrentSchema().Fields() {
				if err := r.add(f.Name, typeText(f.Type), f.Required); err != nil {
					return err
				}
			}
			if err := r.then(c); err != nil {
				return err
			}
			if r, err = newRows(c, "Fact", "Value"); err != nil {
				return err
			}
			for _, fact := range [][2]string{
				{"location", t.Metadata.Location()}, {"format version", strconv.Itoa(t.Metadata.Version())},
				{"snapshots", strconv.Itoa(len(t.Metadata.Snapshots()))},
				{"partition spec", specText(t.Metadata.PartitionSpec(), t.Metadata.CurrentSchema())},
				{"offsets", t.Metadata.Properties()["tidewater.offsets"]},
			} {
				if err := r.add(fact[0], fact[1]); err != nil {
					return err
				}
			}
			return r.flush()
		}),
	}
}

func tableOffsets() *cobra.Command {
	return &cobra.Command{
		Use:   "offsets TABLE",
		Short: "Show row count and highest offset per Kafka partition",
		Args:  cobra.ExactArgs(1),
		RunE: onTable(func(c *cobra.Command, t *scan.Table, _ *catalog.Table, args []string) error {
			counts, err := t.CountBy(c.Context(), "kafka_partition", nil)
			if err != nil {
				return fmt.Errorf("count %s by partition: %w", args[0], err)
			}
			highest, err := t.MaxOffsets(c.Context(), func(int32, int64) bool { return true })
			if err != nil {
				return fmt.Errorf("read offsets of %s: %w", args[0], err)
			}
			slices.SortFunc(counts, func(a, b scan.Group) int {
				return cmp.Or(cmp.Compare(len(a.Value), len(b.Value)), cmp.Compare(a.Value, b.Value))
			})
			r, err := newRows(c, "Partition", "Rows", "Highest offset")
			if err != nil {
				return err
			}
			for _, g := range counts {
				n, err := strconv.ParseInt(g.Value, 10, 32)
				if err != nil {
					return fmt.Errorf("partition %q in %s: %w", g.Value, args[0], err)
				}
				if err := r.add(n, g.Count, highest[int32(n)]); err != nil {
					return err
				}
			}
			return r.flush()
		}),
	}
}

func tableResolve() *cobra.Command {
	c := &cobra.Command{
		Use:   "resolve TABLE CHOICE",
		Short: "Resume a table that has stopped, or accept that it differs from its source",
		Long: `If a table is rolled back, or loses snapshots in another way, its rows do not match the topic's
offsets. Tidewater then stops writing the table until you choose:

  re-translate   write the missing rows again, from the topic's log
  accept         keep the table as it is: removed rows stay removed

A table also stops if the topic's log has lost records that the table has, for example in a restore
from a damaged bucket. Then accept is the only choice. It removes the rows from the first lost
record on, and writes them again from the log. First copy the rows that you need.

A table with one row per key stops if retention or compaction has removed records that it has not
read. Then re-translate removes ALL its rows, and builds it from the log. accept keeps its rows, of
which some may be outdated. It also stops if its source gets another primary key. accept then keeps
the rows of the old keys.

Such a table in an external catalog stops after a restore, if the catalog has no snapshot to go
back to. Then rebuild makes a new table from the log, and keeps the old one.

accept-edits lets any table follow the values that an engine has put into its kafka_ columns.

The broker's log names the stopped tables, and the metric tidewater_tables_failing counts them.

A table with one row per key may run, but differ from its source. 'tidewater verify' says how. Then:

  accept-deviations   accept the present differences; further ones are a problem again
  allow-inexact       accept all present and future rows with a field that does not fit its column
  reset-positions     stop skipping events whose position is below that of an earlier truncate`,
		Args: cobra.ExactArgs(2),
		ValidArgs: []string{string(snapshot.Retranslate), string(snapshot.Accept), string(snapshot.Rebuild), string(snapshot.AcceptEdits),
			string(snapshot.AcceptDeviations), string(snapshot.AllowInexact), string(snapshot.ResetPositions)},
		RunE: onAdmin(func(c *cobra.Command, a *adminClient, args []string) error {
			name, err := a.putTable(c.Context(), args[0], "choice", map[string]string{"choice": args[1]}, nil)
			if err == nil && snapshot.Resolution(args[1]).ForRunningTable() {
				fmt.Fprintf(c.OutOrStdout(), "applied %s to table %s\n", args[1], name)
			} else if err == nil {
				fmt.Fprintf(c.OutOrStdout(), "table %s resumed\n", name)
			}
			return err
		}),
	}
	addAdmin(c)
	return c
}

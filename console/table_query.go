package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/console/preview"
	"tidewater/console/report"
	"tidewater/console/results"
	"tidewater/console/widget"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/sql"
)

const (
	// queriesMax limits the queries that run at once. Each can keep a core busy.
	queriesMax, queriesPerPersonMax = 2, 1
	// queryTimeout limits a query from the start of its turn. With turnTimeout, it fits pageTimeout.
	queryTimeout = 12 * time.Second
	// snapshotsOffered is how many snapshots the form lists. The URL can name any other.
	snapshotsOffered = 100
)

// queryLimits bound a query, and the reads of one request of a search.
var queryLimits = sql.Limits{Rows: 1000, Groups: 100_000, ReadBytes: 512 << 20, MemoryBytes: 48 << 20, DeletesBytes: 32 << 20}

// queryForm is the query box.
type queryForm struct {
	Topic, SQL string
	// Snapshot is the id of the chosen one of Snapshots, and empty for the current one.
	Snapshot  string
	Snapshots []snapshotChoice
}

type snapshotChoice struct{ ID, Text string }

// newQueryForm returns the form with an example.
func newQueryForm(topic string, t *scan.Table) *queryForm {
	f := &queryForm{Topic: topic, SQL: "SELECT * FROM " + sql.Quote(t.Ident.Name) + " ORDER BY kafka_timestamp DESC LIMIT 20"}
	for _, s := range preview.Snapshots(t, snapshotsOffered) {
		f.Snapshots = append(f.Snapshots, snapshotChoice{strconv.FormatInt(s.ID, 10), formatTime(s.At) + ", " + cmp.Or(s.Rows, s.Operation)})
	}
	return f
}

// choose selects the snapshot that the URL names, and returns its id, or nil for the current one.
func (f *queryForm) choose(v *pageRequest) (*int64, error) {
	if f.Snapshot = v.r.URL.Query().Get("snapshot"); f.Snapshot == "" {
		return nil, nil
	}
	id, err := strconv.ParseInt(f.Snapshot, 10, 64)
	if err != nil {
		return nil, refuse(http.StatusBadRequest, "The snapshot in this address is not a number. Open the table's page, and choose one there.")
	}
	if !slices.ContainsFunc(f.Snapshots, func(s snapshotChoice) bool { return s.ID == f.Snapshot }) {
		f.Snapshots = append(f.Snapshots, snapshotChoice{f.Snapshot, f.Snapshot})
	}
	return &id, nil
}

// queryAnswer is the data of the page.
type queryAnswer struct {
	Form       *queryForm
	Result     *sql.Result
	Deviations deviation.List
	// Tables and the Columns of the chosen one are at the side.
	Tables     []link
	MoreTables bool
	Columns    []preview.Column
	Chart      *widget.Chart // nil unless the result is over time
	// CSV is the address of the result as a file. Partial is set if rows or values are cut off.
	CSV     string
	Partial bool
	Failing bool // as in tableRow
	ofTable bool // the query reads a table
	// Summary says what was read, and Pinned is the address of the same query on that snapshot.
	Summary, Pinned string
	// Refusal says why there is no result. Before, Fault and After are the parts of the query around
	// the place at fault, if Placed is set.
	Refusal              string
	Placed               bool
	Before, Fault, After string
	DuckDB               string
	Login                bool   // the catalog requires one
	Vended               bool   // the catalog has keys for the table
	External             string // the external catalog that has the table, or empty
}

// loadTables returns a topic's table, followed by its dead letters if it has any.
func (v *pageRequest) loadTables(t *cluster.Topic) ([]*scan.Table, error) {
	rows, dead, err := v.loadTable(t)
	switch {
	case errors.Is(err, catalog.ErrNoTable) && v.tableFailing(t):
		return nil, refuse(http.StatusNotFound, "The table of the topic %s is not written, and has no rows yet. The page Tables says why.", t.Name)
	case errors.Is(err, catalog.ErrNoTable):
		return nil, refuse(http.StatusNotFound, "The topic %s has no table yet. It appears a few seconds after the first record.", t.Name)
	case err != nil:
		return nil, err
	case dead != nil:
		return []*scan.Table{rows, dead}, nil
	}
	return []*scan.Table{rows}, nil
}

func (v *pageRequest) tableFailing(t *cluster.Topic) bool {
	return v.cluster.Reports.Ask(v.ctx, report.Request{Partitions: true, Topic: t.Name}).Topics()[t.Name].TableFailing
}

func tableQueryPage(v *pageRequest) error {
	p, t, err := v.tableFrame()
	if err != nil {
		return err
	}
	return showQuery(v, p, t, v.queryTables())
}

// showQuery runs the query of the URL on the table of a topic that the visitor may read.
func showQuery(v *pageRequest, p page, t *cluster.Topic, all []queryTable) error {
	a := &queryAnswer{Login: v.console.cfg.Login == PasswordLogin, Vended: v.cluster.Tables.VendsKeys(), External: v.cluster.Settings(t).Iceberg.Catalog}
	wait, stop := context.WithTimeout(v.ctx, turnTimeout)
	defer stop()
	err := refuse(http.StatusTooManyRequests, "This broker runs %d queries at once, and %d for each person. "+
		"Wait for your other query or search, or reload this page in a moment.", queriesMax, queriesPerPersonMax)
	v.console.messages.own.Do(wait, v.person(), func() { v.console.queries.Do(wait, v.person(), func() { err = a.fill(v, t) }) })
	if a.Form == nil { // the table was not loaded, and the page must still lead to the others
		a.Form = &queryForm{Topic: t.Name, SQL: v.r.URL.Query().Get("sql")}
	}
	var refused *sql.Error
	switch {
	case errors.As(err, &refused):
		p.Status, a.Refusal, a.Placed = http.StatusBadRequest, refused.Text, refused.From >= 0
		if sql := a.Form.SQL; a.Placed {
			a.Before, a.Fault, a.After = sql[:refused.From], sql[refused.From:refused.To], sql[refused.To:]
		}
	case err != nil: // keep the form, so that the person can try again
		p.Status, a.Refusal = explain(err).status, explain(err).text
	}
	if a.Result != nil {
		if v.r.URL.Query().Get("format") == "csv" {
			return sendCSV(v, t.Name, a.Result)
		}
		a.CSV, a.Partial = cmp.Or(a.Pinned, v.withQuery("sql", a.Form.SQL))+"&format=csv", results.Partial(a.Result)
		if a.Chart = results.Chart(a.Result); a.Chart != nil {
			p = p.withPlots()
		}
		a.Failing = a.ofTable && v.tableFailing(t)
	}
	a.Tables, a.MoreTables = tablesAround(all, t), len(all) > rowsMax
	p.Data = a
	return v.render("table_query", p)
}

// fill runs the query that the URL has, if any.
func (a *queryAnswer) fill(v *pageRequest, t *cluster.Topic) error {
	began, text := time.Now(), v.r.URL.Query().Get("sql")
	stale := v.freshenTable(t)
	ctx, stop := context.WithTimeout(v.ctx, queryTimeout)
	defer stop()
	tables, err := v.loadTables(t)
	if err == nil {
		a.Form, a.Columns = newQueryForm(t.Name, tables[0]), preview.Columns(tables[0])
		a.Form.SQL = cmp.Or(text, a.Form.SQL)
	}
	switch q, mistake := sql.Parse(text); {
	case mistake == nil && q.Table() == "" && !v.fromOtherSite(): // the state of the chosen table does not matter
		return a.run(ctx, v, q, nil, nil, began)
	case err != nil && text != "":
		return cmp.Or(mistake, err)
	case err != nil:
		return err
	}
	snapshot, err := a.Form.choose(v)
	if err != nil {
		return err
	}
	if text != "" && v.fromOtherSite() { // nor does the page offer that site's text as a command
		return refuse(http.StatusForbidden, "This query comes from a link on another site, so it has not started. Check it, then press Run.")
	}
	if stale != nil && snapshot == nil {
		return refuse(http.StatusServiceUnavailable,
			"The table did not get the topic's newest records in time: %v. Run the query again, or choose a snapshot.", stale)
	}
	var names []string
	for _, table := range tables {
		names = append(names, table.Ident.Name)
	}
	q, err := sql.Parse(a.Form.SQL, names...)
	switch {
	case a.External != "": // in this cluster's catalog, DuckDB would find no table or an old one
	case snapshot == nil:
		a.DuckDB = v.duckDB(tables[0], a.Form.SQL)
	case err == nil:
		a.DuckDB = v.duckDB(tables[0], q.AtSnapshot(*snapshot))
	default:
		a.DuckDB = v.duckDB(tables[0], fmt.Sprintf("-- For the chosen snapshot, write AT (VERSION => %d) after the table.\n%s", *snapshot, a.Form.SQL))
	}
	if err != nil || text == "" {
		return err
	}
	table, err := q.Choose(tables...)
	if refused, ok := errors.AsType[*sql.Error](err); ok && v.r.URL.Path == "/sql" {
		refused.Text = "No topic that you may read has this table. Choose one from the list of tables."
	}
	if err != nil {
		return err
	}
	a.ofTable, a.Deviations = true, deviation.Of(table.Metadata)
	return a.run(ctx, v, q, table, snapshot, began)
}

// run sets the result and its summary. table is nil if the query needs none.
func (a *queryAnswer) run(ctx context.Context, v *pageRequest, q *sql.Query, table *scan.Table, snapshot *int64, began time.Time) error {
	var r *sql.Result
	err := v.readTable(ctx, func(ctx context.Context) (err error) {
		r, err = v.withTableNames(q).Run(ctx, table, snapshot, queryLimits)
		return err
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return refuse(http.StatusGatewayTimeout, "The query did not end within %s. Select fewer columns, or add a condition on kafka_timestamp.",
			formatDuration(queryTimeout))
	}
	if err != nil {
		return err
	}
	a.Result, a.Summary = r, plural(int64(len(r.Rows)), "row")+" in "+formatDuration(time.Since(began))
	if table != nil && q.Kind() == sql.Select {
		a.Summary += fmt.Sprintf(". Read %s: %s of %s", formatBytes(r.BytesRead), formatCount(r.FilesRead), plural(r.Files, "file"))
	}
	if r.RowGroupsRead < r.RowGroups {
		a.Summary += fmt.Sprintf(", and %s of their %s", formatCount(r.RowGroupsRead), plural(r.RowGroups, "row group"))
	}
	if snapshot == nil && r.Snapshot != nil && q.AtSnapshot(*r.Snapshot) != a.Form.SQL { // its own AT may mean another snapshot later
		a.Pinned = v.withQuery("snapshot", strconv.FormatInt(*r.Snapshot, 10))
	}
	return nil
}

// duckDB returns the statements that run a query in DuckDB, or nothing if this broker has no
// catalog.
func (v *pageRequest) duckDB(t *scan.Table, text string) string {
	if v.cluster.Catalog == nil {
		return ""
	}
	endpoint := v.reachable(v.cluster.Catalog())
	if endpoint == nil {
		return ""
	}
	login := "AUTHORIZATION_TYPE 'none'"
	if v.console.cfg.Login == PasswordLogin {
		// DuckDB renews its login only if the address for that is given.
		login = fmt.Sprintf("CLIENT_ID '%s', CLIENT_SECRET 'PASSWORD', OAUTH2_SERVER_URI '%s'",
			strings.ReplaceAll(v.session.User, "'", "''"), endpoint.JoinPath("v1/oauth/tokens"))
		if !v.cluster.Tables.VendsKeys() {
			login += ", ACCESS_DELEGATION_MODE 'none'" // without this mode, DuckDB ignores its secrets for the bucket
		}
	}
	return fmt.Sprintf("ATTACH '' AS c (TYPE iceberg, ENDPOINT '%s', %s);\nUSE c.%s;\nSET TimeZone = 'UTC';\n%s;",
		endpoint, login, sql.Quote(strings.Join(t.Ident.Namespace, ".")), strings.TrimRight(text, "; \t\r\n"))
}

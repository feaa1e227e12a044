package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/console/advice"
	"tidewater/console/preview"
	"tidewater/console/report"
	"tidewater/console/widget"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/sql"
	"tidewater/internal/limit/fair"
	"tidewater/internal/topicconfig"
	"tidewater/security/auth"
)

const (
	// tableReadsMax limits the pages that read a table's files at the same time.
	tableReadsMax = 2
	// freshenWait limits the wait for a table's newest records.
	freshenWait = 5 * time.Second
	// snapshotsShown is how many snapshots a table's page lists.
	snapshotsShown = 8
	// detachedShown limits the detached tables in the list.
	detachedShown = 100
)

// tableRow is a topic's table in a list.
type tableRow struct {
	Name, Topic string
	Mode        topicconfig.Mode
	Files       int64
	Lag         lag
	// Failing is set if the table is stopped, cannot start, or has failed in its last round.
	Failing bool
	// Dead counts dead letters. A list has only those since the broker began to write the table,
	// because it does not load each table.
	Dead int64
	// Elsewhere is nil for a table that is only in the cluster's own catalog.
	Elsewhere *externalTableView
}

func newTableRow(t *cluster.Topic, s *topicconfig.Iceberg, reported report.Topic) *tableRow {
	row := &tableRow{Name: s.Namespace + "." + strings.ReplaceAll(t.Name, ".", "_"), Topic: t.Name,
		Mode: s.Mode, Files: reported.Files, Dead: reported.DeadLetters, Elsewhere: externalTableViewOf(s, reported),
		Lag: lag{allowed: s.TargetLag}, Failing: reported.TableFailing}
	for n := range int32(len(t.Partitions)) {
		if p := reported.Led[n]; p != nil {
			row.Lag.add(p, p.TableEnd)
		} else {
			row.Lag.Partial = true
		}
	}
	return row
}

// freshness says in a sentence how far the table is behind.
func (t *tableRow) freshness() string {
	if t.Lag.Records == 0 && t.Lag.Partial && !t.Failing {
		return fmt.Sprintf("It is unknown how far %s is behind: a partition's leader does not answer.", t.Name)
	}
	return fmt.Sprintf("The table %s is %s.", t.Name, t.Lag.Behind.Text)
}

// waiting returns how many records the table lacks.
func (t *tableRow) waiting() string {
	if t.Lag.Partial {
		return "at least " + formatCount(t.Lag.Records)
	}
	return formatCount(t.Lag.Records)
}

// health returns the tone and the headline for the table: its freshness and its dead letters.
func (t *tableRow) health() (tone, headline string) {
	if t.Dead > 0 && !t.Failing {
		return "warn", t.freshness() + " It has dead letters: records that did not fit."
	}
	return cmp.Or(t.Lag.Behind.Tone, "warn"), t.freshness()
}

// whyUnwritten leads to the cause and the remedy of a table that is not written.
var whyUnwritten = &link{Text: "See why", URL: "/tables"}

// verdict begins the table's page.
func (t *tableRow) verdict() (h verdict) {
	h.Tone, h.Headline = t.health()
	if t.Failing {
		h.Detail, h.Next = "Records that wait: "+t.waiting()+". Queries do not see them until the cause is fixed.", whyUnwritten
		return h
	}
	query := "A query"
	if t.Elsewhere != nil {
		query = "A query through this cluster"
	}
	h.Detail = fmt.Sprintf("Records that wait: %s. %s commits them at once. Without one, they wait up to %s.",
		t.waiting(), query, formatDuration(t.Lag.allowed))
	return h
}

// tableRows returns the tables of the topics that the visitor may describe, by name.
func (v *pageRequest) tableRows(reported map[string]report.Topic) (rows []*tableRow) {
	if v.cluster.Table == nil {
		return nil
	}
	for _, t := range v.cluster.View().Topics() {
		if s := v.cluster.Settings(t).Iceberg; s.On() && v.may(auth.Describe, auth.Topic, t.Name) {
			rows = append(rows, newTableRow(t, &s, reported[t.Name]))
		}
	}
	slices.SortFunc(rows, func(a, b *tableRow) int { return cmp.Compare(a.Name, b.Name) })
	return rows
}

// timeTables finds out how far tables are behind. A table is not late within its target lag.
func (v *pageRequest) timeTables(rows []*tableRow) {
	var lags []*lag
	for _, t := range rows {
		lags = append(lags, &t.Lag)
	}
	v.timeLags(lags)
	for i, l := range lags {
		// The readers of another catalog cause no commit.
		if rows[i].Elsewhere == nil && l.Records > 0 && l.Behind.Tone == "ok" && l.Behind != behindByMarkers && l.allowed >= lateAfter {
			l.Behind.Text = "waiting for a reader"
		}
		if rows[i].Failing {
			l.Behind = tag{"not written", "bad"}
		}
	}
}

// problems returns the cluster's problems of some kinds, if the visitor may see them.
func (v *pageRequest) problems(kinds ...admin.ProblemKind) []finding {
	if !v.may(auth.Describe, auth.Cluster, auth.ClusterName) {
		return nil
	}
	all := findings(v.cluster.Admin.Status(v.ctx))
	all = slices.DeleteFunc(all, func(f finding) bool { return !slices.Contains(kinds, admin.ProblemKind(f.Kind.Text)) })
	for i := range all {
		all[i].URL = "" // it would lead to this page
	}
	return all
}

func tablesPage(v *pageRequest) error {
	rs := v.cluster.Reports.Ask(v.ctx, report.Request{Partitions: true})
	rows, pages := paginate(v, v.tableRows(rs.Topics()))
	v.timeTables(rows)
	problems := v.problems(admin.ProblemTable)
	h := verdict{Tone: "ok", Headline: "The tables keep up with their topics.",
		Detail: plural(int64(pages.Total), "Iceberg table") + ". Query engines read them through the catalog."}
	if i := slices.IndexFunc(rows, func(t *tableRow) bool { return t.Lag.Behind.Tone != "ok" }); i >= 0 {
		h.Tone, h.Headline = rows[i].health()
	} else if i := slices.IndexFunc(rows, func(t *tableRow) bool { return t.Dead > 0 }); i >= 0 {
		h.Tone, h.Headline = rows[i].health()
	}
	if len(problems) > 0 {
		h.Tone, h.Headline = "warn", "A table needs you."
	}
	var actions []link
	if v.cluster.Tables != nil {
		actions = []link{{Text: "Views", URL: "/tables/views"}}
	}
	return v.render("tables", page{Title: "Tables", Section: "/tables", Actions: actions, Live: true, Data: map[string]any{
		"Health": h, "Findings": problems, "Rows": rows, "Pager": pages, "Missing": missingNote(rs), "Writes": v.cluster.Table != nil,
		"Detached": v.detachedTables(),
	}})
}

// detachedTables returns the first tables that their topics have left, of those that the visitor
// may describe. The page does not fail with the bucket.
func (v *pageRequest) detachedTables() map[string]any {
	if v.cluster.Tables == nil {
		return nil
	}
	ctx, stop := context.WithTimeout(v.ctx, countTimeout)
	defer stop()
	all, err := v.cluster.Tables.Catalog().DetachedTables(ctx)
	all = slices.DeleteFunc(all, func(t server.DetachedTable) bool { return !v.may(auth.Describe, auth.Topic, t.Topic) })
	return map[string]any{"Rows": all[:min(len(all), detachedShown)], "More": len(all) > detachedShown, "Failed": err != nil}
}

// tableFrame returns the page that all views of a table share. They need the right to read the
// topic, as the catalog does to load its table.
func (v *pageRequest) tableFrame() (page, *cluster.Topic, error) {
	p, t, err := v.topicPage("table")
	if err == nil {
		err = v.need(auth.Read, auth.Topic, t.Name)
	}
	if err != nil {
		return p, nil, err
	}
	if settings := v.cluster.Settings(t).Iceberg; v.cluster.Table == nil || !settings.On() {
		return p, nil, refuse(http.StatusNotFound,
			"This cluster writes no table for the topic %s. A topic gets one when its property tidewater.iceberg.mode is set.", t.Name)
	}
	p.Section = "/tables"
	return p.withQueryBox(), t, nil
}

// awaitTableRead waits until the visitor may read a table's files. The turn ends with the request.
func (v *pageRequest) awaitTableRead() error {
	own := v.console.messages.own.Reserve(v.ctx, v.person(), 1)
	if own == nil {
		return errNoTurn
	}
	turn := new(fair.Share)
	v.console.tableReads.Join(turn, fair.Client{Address: v.from, User: string(v.who.Principal)})
	v.cleanup = append(v.cleanup, own.Release, turn.Leave)
	if n, _ := turn.Take(v.ctx, 1, 1); n == 0 {
		return v.ctx.Err()
	}
	return nil
}

// readTable runs work that reads the files of a table.
func (v *pageRequest) readTable(ctx context.Context, work func(context.Context) error) error {
	return v.console.tableMemory.Read(ctx, string(v.who.Principal), work)
}

// freshenTable commits the records that wait for a topic's table, as a load through the catalog
// does.
func (v *pageRequest) freshenTable(t *cluster.Topic) error {
	ctx, stop := context.WithTimeout(v.ctx, freshenWait)
	defer stop()
	return v.cluster.FreshenTable(ctx, t, string(v.who.Principal))
}

func tablePage(v *pageRequest) error {
	p, t, err := v.tableFrame()
	if err == nil {
		_ = v.freshenTable(t) // the page shows how far the table is behind
		err = v.awaitTableRead()
	}
	if err != nil {
		return err
	}
	settings := v.cluster.Settings(t).Iceberg
	table, dead, err := v.loadTable(t)
	row := newTableRow(t, &settings, v.cluster.Reports.Ask(v.ctx, report.Request{Partitions: true, Topic: t.Name}).Topics()[t.Name])
	v.timeTables([]*tableRow{row})
	switch {
	case errors.Is(err, catalog.ErrNoTable) || err == nil && table.Metadata.CurrentSnapshot() == nil:
		p.Live, p.Data = true, map[string]any{"Topic": t.Name, "Advice": advice.OnValues(settings), "Findings": v.problems(admin.ProblemTable),
			"Elsewhere": row.Elsewhere, "Failing": row.Failing, "Health": row.verdict()}
		return v.render("table", p)
	case err != nil && settings.Catalog != "":
		return v.renderUnloaded(p, row, err)
	case err != nil:
		return err
	}
	if row.Dead = 0; dead != nil {
		row.Dead = preview.Total(dead, "total-records")
	}
	files, size := preview.Total(table, "total-data-files"), preview.Total(table, "total-files-size")
	columns, versions := preview.History(table)
	data := map[string]any{
		"Topic": t.Name, "Name": row.Name, "Location": table.Metadata.Location(), "Columns": columns, "Versions": versions,
		"Form": newQueryForm(t.Name, table), "Snapshots": preview.Snapshots(table, snapshotsShown),
		"SnapshotCount": len(table.Metadata.Snapshots()), "Preview": v.previewOf(table),
		"RowsCommand": preview.RowsCommand(table), "Elsewhere": row.Elsewhere, "Deviations": deviation.Of(table.Metadata),
		"Health": row.verdict(),
		"Tiles": []widget.Tile{
			v.rowsTile(table, settings),
			widget.NewTile("Size", formatBytes(size), "as Parquet in the bucket", nil),
			widget.NewTile("Data files", formatCount(files), formatBytes(size/max(files, 1))+" on average", nil),
			widget.NewTile("Snapshots", formatCount(int64(len(table.Metadata.Snapshots()))), "for time travel", nil),
		},
	}
	if row.Dead > 0 {
		data["DeadName"], data["DeadCount"], data["Dead"] = dead.Ident.String(), row.Dead, v.previewOf(dead)
		data["DeadQuery"] = "SELECT reason, count(*) FROM " + sql.Quote(dead.Ident.Name) + " GROUP BY reason ORDER BY 2 DESC LIMIT 100"
	}
	p.Data = data
	return v.render("table", p)
}

func (v *pageRequest) previewOf(t *scan.Table) (p *preview.Preview) {
	if err := v.readTable(v.ctx, func(ctx context.Context) error {
		p = preview.Of(ctx, t, preview.Total(t, "total-data-files"), queryLimits)
		return ctx.Err()
	}); err != nil {
		return preview.Failed(err)
	}
	return p
}

// countTimeout limits the count of a table's rows for its page, and the search for detached tables.
const countTimeout = 2 * time.Second

// rowsTile counts the rows of a table.
func (v *pageRequest) rowsTile(t *scan.Table, settings topicconfig.Iceberg) widget.Tile {
	rows, mode := preview.Total(t, "total-records"), "in mode "+string(settings.Mode)
	if settings.UpsertName() == "" {
		return widget.NewTile("Rows", formatCount(rows), mode, nil)
	}
	// An engine that rewrites data files may leave their delete files. The summary still counts these.
	note := "one per key, " + mode
	if deleted := preview.Total(t, "total-position-deletes"); deleted > 0 {
		ctx, cancel := context.WithTimeout(v.ctx, countTimeout)
		defer cancel()
		var live int64
		if err := v.readTable(ctx, func(ctx context.Context) (err error) {
			live, err = preview.CountRows(ctx, t, queryLimits)
			return err
		}); err == nil {
			rows = live
		} else {
			rows, note = max(rows-deleted, 0), "or more; "+note
		}
	}
	return widget.NewTile("Rows", formatCount(rows), note, nil)
}

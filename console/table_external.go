package console

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/console/report"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/phrase"
	"tidewater/internal/topicconfig"
)

// externalWait limits a load from an external catalog. If that hangs, the page still has time
// to say so.
const externalWait = 8 * time.Second

// externalTableView describes a table that is in an external catalog, or is published to Glue.
type externalTableView struct {
	report.ExternalTable
	// Catalog is the name of either.
	Catalog  string
	External bool
}

// externalTableViewOf returns nil for a table that is only in the cluster's own catalog.
func externalTableViewOf(s *topicconfig.Iceberg, reported report.Topic) *externalTableView {
	if s.Catalog+s.Publish == "" {
		return nil
	}
	return &externalTableView{ExternalTable: reported.Elsewhere, Catalog: s.Catalog + s.Publish, External: s.Catalog != ""}
}

// Tag says in a list where the table is.
func (e *externalTableView) Tag() tag {
	switch {
	case e.External && e.Error != "":
		return tag{"fails in " + e.Catalog, "warn"}
	case e.External:
		return tag{Text: "in " + e.Catalog}
	case e.Error != "":
		return tag{"not published to " + e.Catalog, "warn"}
	}
	return tag{Text: "published to " + e.Catalog}
}

// Verdict is the same for the table's page. The visitor may read the topic, and a load of its table
// would show the error, too.
func (e *externalTableView) Verdict() verdict {
	name := e.Table
	if name == "" {
		name = "The table"
	}
	v := verdict{Tone: "ok", Headline: fmt.Sprintf("%s is in the external catalog %s.", name, e.Catalog),
		Detail: "Engines read it there, and the ACLs of this cluster do not apply."}
	switch {
	case e.External:
	case e.Published.IsZero():
		v.Headline, v.Detail = fmt.Sprintf("%s is published to the Glue catalog %s.", name, e.Catalog), "Its broker has not completed a publication yet."
	default:
		v.Headline = fmt.Sprintf("%s is published to the Glue catalog %s.", name, e.Catalog)
		v.Detail = fmt.Sprintf("Glue has the rows that the table had %s ago.", formatDuration(time.Since(e.Published)))
	}
	if e.Error != "" {
		v.Tone, v.Detail = "warn", fmt.Sprintf("%s The last attempt failed: %s.", v.Detail, e.Error)
	}
	return v
}

// loadTable loads a topic's table, and its dead letters or nil. In an external catalog their names
// may have a number. Queries and commands use the names without it, so the results have those.
func (v *pageRequest) loadTable(t *cluster.Topic) (rows, dead *scan.Table, err error) {
	s := v.cluster.Settings(t).Iceberg
	if s.Catalog == "" {
		return v.cluster.Table(v.ctx, t)
	}
	ctx, stop := context.WithTimeout(v.ctx, externalWait)
	defer stop()
	if rows, dead, err = v.cluster.Table(ctx, t); err != nil {
		return nil, nil, err
	}
	if rows.Ident = tables.Ident(t.Name, s.Namespace); dead != nil {
		dead.Ident = catalog.Ident{Namespace: rows.Ident.Namespace, Name: rows.Ident.Name + snapshot.DeadSuffix}
	}
	return rows, dead, nil
}

// renderUnloaded shows what the brokers report of a table whose external catalog has failed with
// cause.
func (v *pageRequest) renderUnloaded(p page, row *tableRow, cause error) error {
	p.Status, p.Live = http.StatusBadGateway, true
	p.Data = map[string]any{"Elsewhere": row.Elsewhere, "Unloaded": verdict{Tone: "warn", Headline: row.freshness(),
		Detail: fmt.Sprintf("Records that wait: %s. The console cannot load the table: %s.", row.waiting(), phrase.Shorten(cause.Error(), 1000))}}
	return v.render("table", p)
}

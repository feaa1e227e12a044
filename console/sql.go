package console

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"tidewater/broker/cluster"
	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/console/results"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/sql"
	"tidewater/security/auth"
)

// queryTable is a table that the visitor may query.
type queryTable struct {
	topic *cluster.Topic
	ident catalog.Ident
}

// queryTables returns the tables of the topics that the visitor may read, by topic.
func (v *pageRequest) queryTables() (all []queryTable) {
	for _, t := range v.cluster.View().Topics() {
		s := v.cluster.Settings(t).Iceberg
		if v.cluster.Table != nil && s.On() && v.may(auth.Describe, auth.Topic, t.Name) && v.may(auth.Read, auth.Topic, t.Name) {
			all = append(all, queryTable{t, tables.Ident(t.Name, s.Namespace)})
		}
	}
	slices.SortFunc(all, func(a, b queryTable) int { return cmp.Compare(a.topic.Name, b.topic.Name) })
	return all
}

// withTableNames makes SHOW TABLES list the tables that the visitor may query.
func (v *pageRequest) withTableNames(q *sql.Query) *sql.Query {
	if q.Tables = nil; q.Kind() == sql.ShowTables {
		for _, t := range v.queryTables() {
			q.Tables = append(q.Tables, t.ident.Name)
		}
	}
	return q
}

// chooseTable returns the table that FROM names, or whose dead letters it names. The exact spelling
// wins. If several tables fit equally, or none does, it prefers that of topic.
func chooseTable(all []queryTable, from, topic string) queryTable {
	rank := func(t queryTable) int {
		names := []string{t.ident.Name, t.ident.String(), t.ident.Name + snapshot.DeadSuffix, t.ident.String() + snapshot.DeadSuffix}
		similar := slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, from) })
		return 4*oneIf(slices.Contains(names, from)) + 2*oneIf(similar) + oneIf(t.topic.Name == topic)
	}
	return slices.MaxFunc(all, func(a, b queryTable) int { return rank(a) - rank(b) })
}

// tablesAround returns links to up to rowsMax tables, among them that of a topic.
func tablesAround(all []queryTable, current *cluster.Topic) (links []link) {
	at := slices.IndexFunc(all, func(t queryTable) bool { return t.topic.ID == current.ID })
	all = all[max(min(at-rowsMax/2, len(all)-rowsMax), 0):]
	for _, t := range all[:min(len(all), rowsMax)] {
		links = append(links, link{t.ident.String(), "/sql?topic=" + t.topic.Name, t.topic.ID == current.ID})
	}
	return links
}

func (p page) withQueryBox() page {
	p.Styles, p.Scripts = []string{"table.css"}, []string{"table.js"}
	return p.withEditor()
}

func sqlPage(v *pageRequest) error {
	p, all, in := page{Title: "SQL", Section: "/sql"}, v.queryTables(), v.r.URL.Query()
	if len(all) == 0 {
		return v.render("table_query", p)
	}
	var from string
	if q, err := sql.Parse(in.Get("sql")); err == nil { // showQuery reports the error
		from = q.Table()
	}
	return showQuery(v, p.withQueryBox(), chooseTable(all, from, in.Get("topic")).topic, all)
}

func sendCSV(v *pageRequest, name string, r *sql.Result) error {
	out := pageBuffer{v: v}
	if err := results.CSV(&out, r); err != nil {
		return err
	}
	if results.Partial(r) {
		name += "-partial"
	}
	v.attach(name + ".csv")
	write(v.w, http.StatusOK, out.text)
	return nil
}

package console

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"tidewater/catalog"
	"tidewater/console/preview"
	"tidewater/internal/phrase"
	"tidewater/security/auth"
)

// viewRow is an Iceberg view in the list. URL is empty if the visitor may not read the view.
type viewRow struct{ Name, URL string }

var errNoViews = refuse(http.StatusNotFound, "This cluster writes no tables, so the console shows no views. An engine lists those of its catalog.")

// viewsPage lists the views that the visitor may describe. A view has the ACLs of a topic with its
// name, as in the catalog.
func viewsPage(v *pageRequest) error {
	if v.cluster.Tables == nil {
		return errNoViews
	}
	all, err := v.cluster.Tables.Catalog().AllViews(v.ctx)
	if err != nil {
		return err
	}
	shown, pages := paginate(v, slices.DeleteFunc(all, func(i catalog.Ident) bool { return !v.may(auth.Describe, auth.Topic, i.String()) }))
	var rows []viewRow
	for _, ident := range shown {
		row := viewRow{Name: ident.String()}
		if v.may(auth.Read, auth.Topic, row.Name) {
			row.URL = "/tables/view?" + url.Values{"namespace": ident.Namespace, "name": {ident.Name}}.Encode()
		}
		rows = append(rows, row)
	}
	return v.render("views", page{Title: "Views", Section: "/tables", Parent: &link{Text: "Tables", URL: "/tables"},
		Data: map[string]any{"Rows": rows, "Pager": pages}})
}

// viewPage shows the current version of a view.
func viewPage(v *pageRequest) error {
	if v.cluster.Tables == nil {
		return errNoViews
	}
	query := v.r.URL.Query()
	ident := catalog.Ident{Namespace: query["namespace"], Name: query.Get("name")}
	if ident.Validate() != nil {
		return refuse(http.StatusBadRequest, "This address names no view. Open the list of views, and choose one there.")
	}
	if err := v.need(auth.Read, auth.Topic, ident.String()); err != nil {
		return err
	}
	if err := v.awaitTableRead(); err != nil {
		return err
	}
	m, err := v.cluster.Tables.Catalog().LoadView(v.ctx, ident)
	if err != nil {
		return err
	}
	if m == nil {
		return refuse(http.StatusNotFound, "There is no view %s. It may have been renamed or dropped.", ident)
	}
	version, fields := m.CurrentVersion(), m.CurrentSchema().Fields()
	var columns []preview.Column
	for _, f := range fields[:min(len(fields), preview.ListedMax)] {
		columns = append(columns, preview.Column{Name: phrase.Shorten(f.Name, 200), Type: preview.TypeName(f.Type)})
	}
	return v.render("view", page{Title: ident.String(), Section: "/tables", Parent: &link{Text: "Views", URL: "/tables/views"}, Data: map[string]any{
		"Version": version.VersionID, "At": time.UnixMilli(version.TimestampMS), "SQL": preview.ViewTexts(version), "Columns": columns,
		"Namespace": phrase.Shorten(strings.Join(version.DefaultNamespace, "."), 200),
	}})
}

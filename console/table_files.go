package console

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"

	"tidewater/iceberg/sql"
)

// tableFilesPage lists the data files of a snapshot. Its links to other pages name that snapshot,
// so that commits in between neither hide nor repeat a file.
func tableFilesPage(v *pageRequest) error {
	p, t, err := v.tableFrame()
	if err == nil {
		err = v.awaitTableRead()
	}
	if err != nil {
		return err
	}
	tables, err := v.loadTables(t)
	if err != nil {
		return err
	}
	table := tables[0]
	form := newQueryForm(t.Name, table)
	snapshot, err := form.choose(v)
	if err != nil {
		return err
	}
	if current := table.Metadata.CurrentSnapshot(); snapshot == nil && current != nil {
		snapshot = &current.SnapshotID
	}
	parsed, _ := strconv.ParseUint(v.r.URL.Query().Get("page"), 10, 24) // anything else is the first page
	n := max(int(parsed), 1)
	var files []sql.File
	var total int64
	err = v.readTable(v.ctx, func(ctx context.Context) (err error) {
		files, total, err = sql.List(ctx, table, snapshot, int64((n-1)*rowsMax), rowsMax)
		return err
	})
	if refused := (*sql.Error)(nil); errors.As(err, &refused) {
		return refuse(http.StatusBadRequest, "%s", refused.Text)
	}
	if err != nil {
		return err
	}
	if len(files) == 0 && n > 1 {
		return refuse(http.StatusNotFound, "The list has only %s. Open its first page.", plural(total, "file"))
	}
	pageURL := func(n int) string {
		return topicURL(t.Name, "table/files?") + url.Values{"snapshot": {strconv.FormatInt(*snapshot, 10)}, "page": {strconv.Itoa(n)}}.Encode()
	}
	pages := pager{First: (n-1)*rowsMax + 1, Last: (n-1)*rowsMax + len(files), Total: int(total)}
	if n > 1 {
		pages.Previous = pageURL(n - 1)
	}
	if pages.Last < pages.Total {
		pages.Next = pageURL(n + 1)
	}
	p.Data = map[string]any{"Form": form, "Files": files, "Pager": pages, "Location": table.Metadata.Location()}
	return v.render("table_files", p)
}

package server

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// The steps of TestFeaturesTogether for views. No restore changes a view, not even one to a past
// time. So they are not in the model of a moment.

// viewsPath has the views. They share their namespace with the tables of topics.
const viewsPath = "namespaces/topics/views"

// changeViews makes several changes, so that a run of few steps has more than a create.
func (r *together) changeViews() bool {
	r.say("change views")
	for range 4 {
		r.changeView()
	}
	r.hadViews = true
	return true
}

// note adds to the text of the last step.
func (r *together) note(format string, args ...any) {
	r.done[len(r.done)-1] += "; " + fmt.Sprintf(format, args...)
}

// changeView creates, replaces, renames or drops a view.
func (r *together) changeView() {
	engine, sql := r.source.catalogUser(), "select "+r.name("")
	if len(r.views) == 0 || r.rng.IntN(4) == 0 {
		name := r.name(oneOf(r, "view", "a view, é "))
		r.note("create view %s", name)
		r.must(r.source.tables.Catalog().EnsureNamespace(r.t.Context(), []string{"topics"}, nil))
		engine.want("POST "+viewsPath, newView(name, sql), 200, sql)
		r.views[name] = sql
		return
	}
	name := oneOf(r, slices.Sorted(maps.Keys(r.views))...)
	switch oneOf(r, "replace", "replace", "rename", "drop") {
	case "replace":
		r.note("replace view %s", name)
		engine.want("POST "+viewsPath+"/"+name, `{"updates":[{"action":"add-view-version",`+viewVersion(sql)+
			`},{"action":"set-current-view-version","view-version-id":-1}]}`, 200, sql)
		r.views[name] = sql
	case "rename":
		to := r.name("view")
		r.note("rename view %s to %s", name, to)
		const rename = `{"source":{"namespace":["topics"],"name":%q},"destination":{"namespace":["topics"],"name":%q}}`
		engine.want("POST views/rename", fmt.Sprintf(rename, name, to), 204, "")
		r.views[to] = r.views[name]
		delete(r.views, name)
	case "drop":
		r.note("drop view %s", name)
		engine.want("DELETE "+viewsPath+"/"+name, "", 204, "")
		delete(r.views, name)
	}
}

// checkViews compares the views that a broker serves with the model.
func (r *together) checkViews(n *node) {
	r.t.Helper()
	if !r.hadViews {
		return // the namespace may not exist
	}
	var list struct{ Identifiers []struct{ Name string } }
	r.must(json.Unmarshal([]byte(n.catalogUser().want("GET "+viewsPath, "", 200, "")), &list))
	have := map[string]string{}
	for _, listed := range list.Identifiers {
		var loaded struct {
			Metadata struct {
				Current  int `json:"current-version-id"`
				Versions []struct {
					ID              int `json:"version-id"`
					Representations []struct{ SQL string }
				}
			}
		}
		r.must(json.Unmarshal([]byte(n.catalogUser().want("GET "+viewsPath+"/"+listed.Name, "", 200, "")), &loaded))
		for _, version := range loaded.Metadata.Versions {
			if version.ID == loaded.Metadata.Current {
				have[listed.Name] = version.Representations[0].SQL
			}
		}
	}
	if !maps.Equal(have, r.views) {
		r.t.Fatalf("the catalog has the views %v, want %v", have, r.views)
	}
}

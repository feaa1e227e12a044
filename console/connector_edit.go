package console

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"tidewater/broker/auditlog"
	"tidewater/console/connect"
	"tidewater/internal/phrase"
)

const (
	// definitionsMax limits the properties of a plugin that the form explains.
	definitionsMax = 500
	// connectorBytesMax limits the text of a configuration in a form.
	connectorBytesMax = 1 << 20
)

// connectorForm is the data of the page that creates or edits a connector.
type connectorForm struct {
	// Name is empty for a new connector. URL is that of its page.
	Name, URL string
	// Text is the configuration as JSON. Version identifies the one from which an edit began.
	Text, Version string
	// Valid is set after a check that found no problems.
	Valid    bool
	Problems []connect.Problem
	// Definitions explain the properties of the plugin Class.
	Class       string
	Definitions []connect.Definition
}

type pluginRow struct {
	connect.Plugin
	Name, URL string
}

// createConnectorPage lists the plugins, shows the form for one, and creates the connector.
func createConnectorPage(v *pageRequest, c *connect.Client) error {
	p := page{Title: "Create a connector", Section: "/connect", Parent: &link{Text: c.Name(), URL: connectURL(c)}}
	class := v.r.URL.Query().Get("class")
	if class == "" {
		auditlog.Skip(v.r) // a POST changes nothing here
		return showPlugins(v, c, p)
	}
	form := &connectorForm{}
	var failure error
	if v.r.Method == http.MethodPost {
		var saved string
		if saved, failure = form.submit(v, c, &connect.Config{}); saved != "" {
			return v.redirect(connectorURL(c, "connector", saved) + "&done=connector-saved")
		}
	}
	form.explain(v, c, class)
	if v.r.Method != http.MethodPost {
		start := map[string]string{connect.NameProperty: "", connect.ClassProperty: class, "tasks.max": "1"}
		for _, d := range form.Definitions {
			if d.Required && !strings.HasSuffix(d.Name, ".class") {
				start[d.Name] = ""
			}
		}
		if v.r.URL.Query().Get("type") == "sink" {
			start["topics"] = ""
		}
		form.Text = formatProperties(start)
	}
	p.Data = form
	return v.render("connector_form", p.withError(failure))
}

func showPlugins(v *pageRequest, c *connect.Client, p page) error {
	plugins, err := c.Plugins(v.ctx)
	if err != nil {
		return err
	}
	shown, pages := paginate(v, plugins)
	var rows []pluginRow
	for _, plugin := range shown {
		query := url.Values{"class": {phrase.Shorten(plugin.Class, 1000)}, "type": {phrase.Shorten(plugin.Type, 20)}}
		rows = append(rows, pluginRow{plugin, simpleName(plugin.Class), connectURL(c) + "/create?" + query.Encode()})
	}
	p.Data = map[string]any{"Rows": rows, "Pager": pages}
	return v.render("connector_plugins", p)
}

// simpleName returns the name of a Java class without its package.
func simpleName(class string) string { return class[strings.LastIndexByte(class, '.')+1:] }

// editConnectorPage shows a connector's configuration without its secrets, and saves a new one.
func editConnectorPage(v *pageRequest, c *connect.Client) error {
	name := v.r.URL.Query().Get("name")
	form := &connectorForm{Name: name, URL: connectorURL(c, "connector", name), Text: v.r.PostForm.Get("config"), Version: v.r.PostForm.Get("version")}
	p := page{Title: "Edit " + phrase.Shorten(name, 120), Section: "/connect", Parent: &link{Text: phrase.Shorten(name, 120), URL: form.URL}, Data: form}
	stored, err := c.Config(v.ctx, name)
	switch {
	case err != nil && v.r.Method == http.MethodPost:
		return v.render("connector_form", p.withError(err)) // the visitor keeps what was typed
	case err != nil:
		return err
	}
	// The version covers only the masked text. A hash of the secrets would allow guessing them.
	masked := stored.Masked()
	text := formatProperties(masked)
	version := fmt.Sprintf("%x", sha256.Sum256([]byte(text)))
	var failure error
	switch {
	case v.r.Method != http.MethodPost:
		form.Text, form.Version = text, version
	case form.Version != version:
		failure = refuse(http.StatusConflict,
			"Nothing was saved, because the configuration has changed since you opened it. Copy your changes, and open the form again.")
	default:
		var saved string
		if saved, failure = form.submit(v, c, stored); saved != "" {
			return v.redirect(form.URL + "&done=connector-saved")
		}
	}
	form.explain(v, c, masked[connect.ClassProperty])
	return v.render("connector_form", p.withError(failure))
}

// submit validates the posted configuration, and saves it unless the visitor only asked for the
// check. It returns the connector's name if it has saved.
func (form *connectorForm) submit(v *pageRequest, c *connect.Client, stored *connect.Config) (saved string, err error) {
	form.Text = v.r.PostForm.Get("config")
	typed, err := parseProperties(form.Text)
	if err != nil {
		return "", err
	}
	name := cmp.Or(form.Name, strings.TrimSpace(typed[connect.NameProperty]))
	edit, err := stored.Edit(name, typed)
	if err != nil {
		return "", err
	}
	// A plugin may use the secrets as soon as it validates, whatever the result. So the log line comes
	// first. It has the names of properties, and no values.
	attributes := []any{"connect", c.Name(), "connector",
		phrase.Shorten(name, 200), "properties", listProperties(edit.Changed), "kept", listProperties(edit.Kept)}
	v.changed("validate connector", attributes...)
	details := auditlog.Details{"class": phrase.Shorten(typed[connect.ClassProperty], 200), "properties": listProperties(edit.Changed)}
	if len(edit.Kept) > 0 {
		details["kept"] = listProperties(edit.Kept)
	}
	if form.Problems, err = c.Validate(v.ctx, edit); err != nil {
		auditConnector(v, c, "validate", name, details, err)
		return "", err
	}
	onlyCheck := v.r.PostForm.Has("check")
	if onlyCheck || len(form.Problems) > 0 {
		// The validation has taken place, so it is a success even if it has found problems. A series of
		// these events can be somebody who guesses a password.
		details["problems"] = len(form.Problems)
		auditConnector(v, c, "validate", name, details, nil)
	}
	if len(form.Problems) > 0 {
		return "", refuse(http.StatusBadRequest, "Nothing was saved. The plugin found %s in the configuration.", plural(int64(len(form.Problems)), "problem"))
	}
	if form.Valid = onlyCheck; form.Valid {
		return "", nil
	}
	verb, save := "edit", c.Update
	if form.Name == "" {
		verb, save = "create", c.Create
	}
	err = save(v.ctx, edit)
	auditConnector(v, c, verb, name, details, err)
	if err != nil {
		return "", err
	}
	v.changed(verb+" connector", attributes...)
	return name, nil
}

// listProperties returns names for the log. It shortens each and omits none, so that many changes
// cannot hide one.
func listProperties(names []string) string {
	short := make([]string, len(names))
	for i, name := range names {
		short[i] = phrase.Shorten(name, 100)
	}
	return strings.Join(short, ",")
}

// explain adds the documentation of a plugin's properties, the required ones first.
func (form *connectorForm) explain(v *pageRequest, c *connect.Client, class string) {
	all, _ := c.Definitions(v.ctx, class) // the form works without them
	slices.SortStableFunc(all, func(a, b connect.Definition) int { return trueFirst(a.Required, b.Required) })
	form.Class, form.Definitions = simpleName(class), all[:min(len(all), definitionsMax)]
	for i := range form.Definitions {
		d := &form.Definitions[i]
		d.Name, d.Type, d.Documentation = phrase.Shorten(d.Name, 200), strings.ToLower(phrase.Shorten(d.Type, 20)), phrase.Shorten(d.Documentation, 2000)
	}
}

func formatProperties(properties map[string]string) string {
	var text strings.Builder
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false) // the template escapes
	e.SetIndent("", "  ")
	_ = e.Encode(properties) // strings cannot fail
	return text.String()
}

// parseProperties reads a JSON object of strings, numbers and booleans. It also accepts the form
// {"name": …, "config": {…}}, which the documentation of most plugins uses.
func parseProperties(text string) (map[string]string, error) {
	if len(text) > connectorBytesMax {
		return nil, refuse(http.StatusBadRequest, "The configuration is larger than %s. Put large values into files on the workers.",
			formatBytes(connectorBytesMax))
	}
	var object, inner map[string]json.RawMessage
	if err := json.Unmarshal([]byte(text), &object); err != nil {
		where := ""
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			where = fmt.Sprintf(" Line %d: %v.", 1+strings.Count(text[:min(int(syntax.Offset), len(text))], "\n"), err)
		}
		return nil, refuse(http.StatusBadRequest, `The configuration must be a JSON object, such as {"name": "orders"}.%s`, where)
	}
	if json.Unmarshal(object["config"], &inner) == nil && inner != nil {
		if name, ok := object[connect.NameProperty]; ok {
			inner[connect.NameProperty] = name
		}
		object = inner
	}
	properties := map[string]string{}
	for name, raw := range object {
		value := string(raw) // of a number or a boolean
		switch raw[0] {
		case '"':
			_ = json.Unmarshal(raw, &value) // the whole text is valid JSON
		case '{', '[', 'n':
			return nil, refuse(http.StatusBadRequest, "The value of %q must be a string, a number or a boolean. Write a list as one string with commas.",
				phrase.Shorten(name, 100))
		}
		properties[name] = value
	}
	return properties, nil
}

package console

import (
	"cmp"
	"crypto/sha256"
	"embed"
	"errors"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync"
	"time"

	"tidewater/broker/cluster"
)

//go:embed templates static
var files embed.FS

// page is what a template gets. Handlers set the first group of fields.
type page struct {
	Title string
	// Section is the path of the menu item that the page belongs to, such as "/topics".
	Section string
	Parent  *link // is shown above the title
	Tags    []tag // are shown next to the title
	Actions []link
	Tabs    []link
	// Live reloads the content every few seconds, unless the visitor is using it.
	Live bool
	// Scripts and Styles are additional files of static.
	Scripts, Styles []string
	// Status is the HTTP status; 0 is 200. Error is shown above the content, for a form that failed.
	Status int
	Error  string
	Data   any

	// FormToken must be in every form that is posted: {{template "token" $}}. htmx sends it by itself.
	FormToken string
	// Posted has the fields of a form that failed. Never show a password from it.
	Posted url.Values
	// Notice confirms the change that led to this page.
	Notice string
	URL    string
	Frame  *frame // nil for a visitor who is not admitted
}

// link is a tab, a button or a menu item.
type link struct {
	Text, URL string
	Current   bool
}

// tag is a word about a state. Tone is "ok", "warn", "bad", "accent" or empty.
type tag struct{ Text, Tone string }

// frame is what the menu shows.
type frame struct {
	Data, Operate  []link
	User           string // empty without a login
	Cluster, Build string
	Node           int32
}

// notices are the texts of the query parameter "done". The URL has no text of its own, so that a
// link cannot put words into the console.
var notices = map[string]string{
	"created": "The topic was created.",
	"deleted": "The topic was deleted.",
	"saved":   "The property was saved.",
	"trimmed": "The records were deleted.",
	"reset":   "The offsets were reset.",

	"changed":    "The change was made.",
	"registered": "The subject has the schema. If it had the same one already, there is no new version.",

	"produced": "The message was produced.",
	"produced-text": "The message was produced as plain text, because its value is not valid JSON. " +
		"If you meant JSON, check its quotes, commas and brackets, and produce it again.",

	"connector-saved":   "The connector was saved.",
	"connector-deleted": "The connector was deleted.",
	"connector-asked":   "Connect accepted the request. The state follows in a few seconds.",
}

// templates has a set for each file of templates/pages, by its name without ".html". They are
// parsed at the first request, so that they cost a broker's start nothing.
var templates = sync.OnceValue(func() map[string]*template.Template {
	base := template.Must(template.New("").Funcs(functions).ParseFS(files, "templates/*.html"))
	names, _ := fs.Glob(files, "templates/pages/*.html") // the pattern is valid
	sets := map[string]*template.Template{}
	for _, name := range names {
		sets[strings.TrimSuffix(path.Base(name), ".html")] = template.Must(template.Must(base.Clone()).ParseFS(files, name))
	}
	return sets
})

// render sends a whole page: the layout around the "content" of templates/pages/NAME.html.
func (v *pageRequest) render(name string, p page) error {
	p.FormToken, p.URL, p.Notice = v.formToken(), v.r.URL.RequestURI(), notices[v.r.URL.Query().Get("done")]
	p = p.withError(v.formError)
	p.Posted = v.r.PostForm
	if v.admitted {
		p.Frame = v.frame(p.Section)
	}
	return v.send(cmp.Or(p.Status, http.StatusOK), name, "layout", p)
}

// fragment sends one template that templates/pages/NAME.html defines, for htmx.
func (v *pageRequest) fragment(name, part string, data any) error {
	return v.send(http.StatusOK, name, part, data)
}

// send sends one template that templates/pages/NAME.html defines.
func (v *pageRequest) send(status int, name, part string, data any) error {
	out := pageBuffer{v: v}
	if err := templates()[name].ExecuteTemplate(&out, part, data); errors.Is(err, errConsoleBusy) {
		return err
	} else if err != nil {
		return refuse(http.StatusInternalServerError, "The console failed to show this page. Please report this error: %v", err)
	}
	v.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	write(v.w, status, v.console.withPath(out.text))
	return nil
}

// write sends a response, and gives up if the browser does not read it.
func write(w http.ResponseWriter, status int, body []byte) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(transferTimeout)) // net/http clears it after the response
	w.WriteHeader(status)
	_, _ = w.Write(body) // a browser that went away is no loss
}

func (v *pageRequest) frame(section string) *frame {
	item := func(text, url string) link { return link{text, url, url == section} }
	f := &frame{
		Data: []link{item("Overview", "/"), item("Topics", "/topics"), item("Groups", "/groups"),
			item("Tables", "/tables"), item("SQL", "/sql"), item("Schemas", "/schemas"), item("Transforms", "/transforms"), item("Connect", "/connect")},
		Operate: []link{item("Brokers", "/brokers"), item("Bucket", "/bucket"), item("Links", "/links"), item("Transactions", "/transactions"),
			item("Access", "/access"), item("Audit log", "/audit")},
		Cluster: cluster.FormatID(v.cluster.View().Identity().ClusterID), Build: v.console.cfg.Build, Node: v.console.cfg.Node,
	}
	if v.session != nil {
		f.User = cmp.Or(v.session.User, "admin token")
	}
	return f
}

// staticVersion changes with the files of static. It is part of their URLs, so browsers may keep
// them.
var staticVersion = sync.OnceValue(func() string {
	sum := sha256.New()
	_ = fs.WalkDir(files, "static", func(name string, _ fs.DirEntry, _ error) error { // embedded files do not fail
		text, _ := files.ReadFile(name)
		sum.Write(text)
		return nil
	})
	return fmt.Sprintf("%x", sum.Sum(nil)[:6])
})

func staticURL(name string) string { return "/static/" + name + "?v=" + staticVersion() }

// staticTypes do not depend on the machine's list of media types. Other files are text.
var staticTypes = map[string]string{".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}

func serveStatic(w http.ResponseWriter, r *http.Request) {
	text, err := files.ReadFile(strings.TrimPrefix(r.URL.Path, "/"))
	if err != nil {
		http.NotFound(w, r)
		return
	}
	if r.URL.Query().Get("v") == staticVersion() {
		w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	w.Header().Set("Content-Type", cmp.Or(staticTypes[path.Ext(r.URL.Path)], "text/plain")+"; charset=utf-8")
	write(w, http.StatusOK, text)
}

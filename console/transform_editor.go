package console

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"tidewater/console/forms"
	"tidewater/internal/phrase"
	"tidewater/transform/api"
)

const (
	firstScript = `function transform(record) {
  const value = JSON.parse(record.value)
  delete value.password
  return {key: record.key, value: value, headers: record.headers}
}
`
	// The editor tests on testedRecords, and shows up to testedTextMax characters of a key or a
	// value.
	testedRecords, testedTextMax = 10, 2000
)

// transformForm has the fields of the editor.
type transformForm struct {
	Name, Input, Outputs, DeadLetter, From, Env, Script string
	AllowUntiered                                       bool
	// Deployed is the transform that the form changes, nil for a new one.
	Deployed *api.Transform
	Tested   []testedRow
}

// testedRow is an input record next to its outputs.
type testedRow struct {
	api.TrialResult
	In  shownRecord
	Out []shownRecord
}

type shownRecord struct{ Place, Key, Value string }

// transformEditor edits a transform in JavaScript. Its buttons test the script on the newest
// records of the input, and deploy it.
func transformEditor(v *pageRequest) error {
	f := &transformForm{Script: firstScript, Input: v.r.URL.Query().Get("input")}
	p := page{Title: "New transform", Section: "/transforms", Parent: &link{Text: "Transforms", URL: "/transforms"}, Data: f}.withEditor()
	if name := v.r.URL.Query().Get("name"); name != "" {
		resp, err := callTransform(v, api.Request{Verb: api.Describe, Name: name})
		if err != nil {
			return err
		}
		if err := f.load(&resp.Transforms[0]); err != nil {
			return err
		}
		p.Title, p.Parent = "Edit "+name, &link{Text: name, URL: transformURL(name)}
	}
	if v.r.Method != http.MethodPost {
		return v.render("transform_editor", p)
	}
	r, err := f.request(v)
	var resp *api.Response
	if err == nil {
		resp, err = callTransform(v, r)
	}
	switch {
	case err != nil:
		p = p.withError(err)
	case r.Verb == api.Deploy:
		v.changed("deploy transform", "transform", r.Name)
		return v.redirect(transformURL(r.Name))
	default:
		for _, t := range resp.Tried {
			row := testedRow{TrialResult: t, In: showRecord(fmt.Sprintf("%d:%d", t.Input.Partition, t.Input.Offset), t.Input)}
			for _, out := range t.Outputs[:min(len(t.Outputs), testedRecords)] {
				row.Out = append(row.Out, showRecord(out.Topic, out))
			}
			row.Omitted += len(t.Outputs) - len(row.Out)
			f.Tested = append(f.Tested, row)
		}
	}
	return v.render("transform_editor", p)
}

func (f *transformForm) load(t *api.Transform) error {
	if t.Script == "" {
		return refuse(http.StatusBadRequest, "The editor has no source of this transform: it is WebAssembly or too large, or another user's. "+
			"Use 'tidewater transform deploy'.")
	}
	f.Deployed, f.Name, f.Script = t, t.Name, t.Script
	f.Input, f.Outputs, f.DeadLetter = t.Input, strings.Join(t.Outputs, ", "), t.DeadLetter
	for _, name := range slices.Sorted(maps.Keys(t.Env)) {
		f.Env += name + "=" + t.Env[name] + "\n"
	}
	return nil
}

// request reads the posted form into f, and returns the call that its button stands for.
func (f *transformForm) request(v *pageRequest) (r api.Request, err error) {
	field := func(name string) string { return strings.ReplaceAll(v.r.PostForm.Get(name), "\r\n", "\n") }
	word := func(name string) string { return strings.TrimSpace(field(name)) }
	f.Input, f.Outputs, f.DeadLetter, f.From = word("input"), word("outputs"), word("dead_letter"), word("from")
	f.Env, f.Script, f.AllowUntiered = field("env"), field("script"), field("allow_untiered") != ""
	d := &api.Deployment{Input: f.Input, DeadLetter: f.DeadLetter, AllowUntiered: f.AllowUntiered, Env: map[string]string{},
		Outputs: strings.FieldsFunc(f.Outputs, func(c rune) bool { return c == ',' || c == ' ' })}
	if f.Deployed == nil {
		f.Name = word("name")
	} else {
		d.MemoryBytes = f.Deployed.MemoryBytes
	}
	pairs, err := forms.Pairs(f.Env)
	if err != nil {
		return r, refuse(http.StatusBadRequest, "The variables are invalid: %v.", err)
	}
	for _, pair := range pairs {
		d.Env[pair[0]] = pair[1]
	}
	if d.Code, err = api.Pack([]byte(f.Script)); err != nil {
		return r, refuse(http.StatusBadRequest, "The script is too large: %v.", err)
	}
	if field("action") != string(api.Deploy) {
		if len(d.Outputs) == 0 {
			d.Outputs = []string{"output"}
		}
		return api.Request{Verb: api.Test, Count: testedRecords, Deployment: d}, nil
	}
	// The form for a new transform must not replace another one's code by mistake.
	if f.Deployed == nil {
		if _, err := callTransform(v, api.Request{Verb: api.Describe, Name: f.Name}); err == nil {
			return r, refuse(http.StatusBadRequest, "There is a transform %s already. Choose another name, or edit that one.", f.Name)
		}
	}
	return api.Request{Verb: api.Deploy, Name: f.Name, From: f.From, Deployment: d}, nil
}

func showRecord(place string, r api.Record) shownRecord {
	text := func(b []byte) string {
		if !utf8.Valid(b) {
			return phrase.Shorten(fmt.Sprintf("0x%x", b[:min(len(b), testedTextMax)]), testedTextMax)
		}
		return phrase.Shorten(string(b), testedTextMax)
	}
	shown := shownRecord{Place: place, Key: text(r.Key), Value: cmp.Or(text(r.Value), "(empty)")}
	if r.Value == nil {
		shown.Value = "(tombstone)"
	}
	return shown
}

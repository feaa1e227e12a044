package console

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/auditlog"
	"tidewater/transform/api"
)

// The pages of transforms make the calls of `tidewater transform`. So package transform checks the
// rights, and records the changes.

// transformRowsMax limits the partitions and the log lines on a page.
const transformRowsMax = 100

var stateTones = map[string]string{api.Running: "ok", api.Paused: "warn", api.Stopped: "bad"}

func (c *Console) transformRoutes() {
	c.handle("GET /transforms", listing(transformsPage))
	c.handle("GET /transform", transformPage)
	c.handle("POST /transform", controlTransform)
	c.handle("GET /transform/edit", transformEditor)
	c.handle("POST /transform/edit", transformEditor)
}

func transformURL(name string) string { return "/transform?name=" + url.QueryEscape(name) }

// callTransform makes a call as the visitor.
func callTransform(v *pageRequest, r api.Request) (*api.Response, error) {
	client, err := v.client(kgo.RequestTimeoutOverhead(pageTimeout))
	if err != nil {
		return nil, err
	}
	resp, err := api.Call(v.ctx, client, r)
	var refused *api.Error
	if r.Verb != api.Describe && r.Verb != api.Logs && (err == nil || errors.As(err, &refused)) {
		auditlog.Skip(v.r) // the broker that answered has recorded any change
	}
	switch {
	case errors.Is(err, api.ErrNotServed):
		return nil, refuse(http.StatusNotFound, "This cluster runs no transforms, because it only serves reads. Use the console of the writable cluster.")
	case !errors.As(err, &refused):
		return resp, err
	case refused.Denied:
		return nil, refuse(http.StatusForbidden, "The cluster refused: %s.", refused.Text)
	}
	return nil, refuse(http.StatusBadRequest, "The cluster refused: %s.", refused.Text)
}

type transformRow struct {
	api.Transform
	URL string
	Tag tag
}

func transformsPage(v *pageRequest) error {
	resp, err := callTransform(v, api.Request{Verb: api.List})
	if err != nil {
		return err
	}
	var rows []transformRow
	for _, t := range resp.Transforms {
		rows = append(rows, transformRow{t, transformURL(t.Name), tag{t.State, stateTones[t.State]}})
	}
	return v.render("transforms", page{Title: "Transforms", Section: "/transforms", Live: true, Data: rows,
		Actions: []link{{Text: "New transform", URL: "/transform/edit"}}})
}

func transformPage(v *pageRequest) error { return showTransform(v, nil) }

// showTransform shows a transform, with the error of a change if there is one.
func showTransform(v *pageRequest, failed error) error {
	resp, err := callTransform(v, api.Request{Verb: api.Describe, Name: v.r.URL.Query().Get("name")})
	if err != nil {
		return errors.Join(failed, err)
	}
	t := resp.Transforms[0]
	var lag int64
	for _, p := range t.Positions {
		lag += p.Lag()
	}
	health := verdict{Tone: stateTones[t.State], Headline: "The transform is " + t.State + ".", Detail: plural(lag, "offset") + " left to read."}
	if t.State == api.Stopped {
		health.Detail = "Cause: " + t.Cause + "."
	} else if len(t.Retrying) > 0 {
		health.Tone, health.Detail = "warn", "It retries after an error in "+t.Retrying[0]+"."
	}
	slices.SortStableFunc(t.Positions, func(a, b api.Position) int { return cmp.Compare(b.Lag(), a.Lag()) })
	t.Positions = t.Positions[:min(len(t.Positions), transformRowsMax)]
	data := map[string]any{"T": t, "Health": health, "URL": transformURL(t.Name), "Controls": v.cluster.Authorizer.MayDeploy(&v.who, t.Name)}
	if logs, err := callTransform(v, api.Request{Verb: api.Logs, Name: t.Name}); err != nil {
		data["NoLog"] = explain(err).text
	} else {
		data["Lines"] = logs.Lines[max(len(logs.Lines)-transformRowsMax, 0):]
	}
	p := page{Title: t.Name, Section: "/transforms", Parent: &link{Text: "Transforms", URL: "/transforms"}, Live: failed == nil, Data: data,
		Tags: []tag{{t.Language, "accent"}, {Text: fmt.Sprint("version ", t.Version)}}}
	if t.Script != "" {
		p.Actions = []link{{Text: "Edit", URL: "/transform/edit?name=" + url.QueryEscape(t.Name)}}
	}
	if failed != nil {
		p = p.withError(failed)
	}
	return v.render("transform", p)
}

func controlTransform(v *pageRequest) error {
	form := v.r.PostForm
	r := api.Request{Verb: api.Verb(form.Get("action")), Name: v.r.URL.Query().Get("name"), From: strings.TrimSpace(form.Get("from"))}
	switch {
	case !slices.Contains([]api.Verb{api.Pause, api.Resume, api.Delete}, r.Verb):
		return refuse(http.StatusBadRequest, "The form has no action. Go back, and use one of the buttons.")
	case r.Verb == api.Delete && form.Get("confirm") != r.Name:
		return showTransform(v, refuse(http.StatusBadRequest, "To delete the transform and its position, type its name."))
	}
	if _, err := callTransform(v, r); err != nil {
		return showTransform(v, err)
	}
	v.changed(string(r.Verb)+" transform", "transform", r.Name)
	if r.Verb == api.Delete {
		return v.redirect("/transforms")
	}
	return v.redirect(transformURL(r.Name))
}

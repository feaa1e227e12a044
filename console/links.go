package console

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/console/linkview"
	"tidewater/link/api"
)

// The pages of links make the calls of `tidewater link`. So package link checks the rights.

// linksBudget is how long the list waits for all sources. A link that gets no turn has no lag.
const linksBudget = 8 * time.Second

// callLink makes a call as the visitor.
func callLink(ctx context.Context, v *pageRequest, r api.Request) ([]api.Link, error) {
	client, err := v.client(kgo.RequestTimeoutOverhead(pageTimeout))
	if err != nil {
		return nil, err
	}
	var refused *api.Error
	switch resp, err := api.Call(ctx, client, r); {
	case err == nil:
		return resp.Links, nil
	case errors.Is(err, api.ErrNotServed):
		return nil, refuse(http.StatusNotFound, "This cluster runs no links, because it only serves reads. Use the console of the writable cluster.")
	case !errors.As(err, &refused):
		return nil, err
	case refused.Denied:
		return nil, refuse(http.StatusForbidden, "The cluster refused: %s.", refused.Text)
	}
	return nil, refuse(http.StatusBadRequest, "The cluster refused: %s.", refused.Text)
}

func linksPage(v *pageRequest) error {
	links, err := callLink(v.ctx, v, api.Request{Verb: api.List})
	if err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(v.ctx, linksBudget)
	defer stop()
	var rows []linkview.Link
	for _, l := range links {
		if described, err := callLink(ctx, v, api.Request{Verb: api.Describe, Name: l.Name}); err == nil {
			l = described[0]
		} else {
			l.Notes = append(l.Notes, "the lag was not measured: open the link's page")
		}
		rows = append(rows, linkview.Of(l))
	}
	return v.render("links", page{Title: "Links", Section: "/links", Live: true, Data: rows})
}

func linkPage(v *pageRequest) error {
	query := v.r.URL.Query()
	links, err := callLink(v.ctx, v, api.Request{Verb: api.Describe, Name: query.Get("name")})
	if err != nil {
		return err
	}
	l := linkview.Of(links[0])
	rows, pages := paginate(v, l.Find(query.Get("topic"), query.Get("state")))
	return v.render("link", page{Title: l.Name, Section: "/links", Parent: &link{Text: "Links", URL: "/links"}, Live: true,
		Data: map[string]any{"Link": l, "Rows": rows, "Pager": pages, "Topic": query.Get("topic"), "State": query.Get("state")}})
}

package console

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"tidewater/console/connect"
	"tidewater/internal/guard"
	"tidewater/internal/phrase"
	"tidewater/security/auth"
)

// Kafka has no ACLs for Connect, and a connector acts with the rights of its worker. So these pages
// require operations on the cluster: Describe for states, DescribeConfigs for configurations and
// stack traces, and Alter for every change.

func (c *Console) connectRoutes() {
	c.handle("GET /connect", connectPage)
	c.handle("GET /connect/{cluster}", onConnect(connectorsPage, auth.Describe))
	c.handle("GET /connect/{cluster}/connector", onConnect(connectorPage, auth.Describe))
	c.handle("POST /connect/{cluster}/connector", onConnect(controlConnector, auth.Alter))
	for _, method := range []string{"GET", "POST"} {
		c.handle(method+" /connect/{cluster}/create", onConnect(createConnectorPage, auth.Alter))
		c.handle(method+" /connect/{cluster}/edit", onConnect(editConnectorPage, auth.Alter, auth.DescribeConfigs))
	}
}

// onConnect returns a handler for the Connect cluster of the path. The visitor needs all the
// operations on the Kafka cluster.
func onConnect(h func(*pageRequest, *connect.Client) error, operations ...auth.Operation) handler {
	return func(v *pageRequest) error {
		for _, o := range operations {
			if err := v.need(o, auth.Cluster, auth.ClusterName); err != nil {
				return err
			}
		}
		for _, c := range v.cluster.Connect {
			if c.Name() == v.r.PathValue("cluster") {
				return h(v, c)
			}
		}
		return refuse(http.StatusNotFound, "This broker has no Connect cluster of that name. Its option connect-clusters lists them.")
	}
}

func connectURL(c *connect.Client) string { return "/connect/" + c.Name() }

// connectorURL returns the address of a view of a connector. The name is in the query, because it
// may have any character.
func connectorURL(c *connect.Client, view, name string) string {
	return connectURL(c) + "/" + view + "?name=" + url.QueryEscape(name)
}

// connectRefusal turns an error of a worker into one for the visitor.
func connectRefusal(e *connect.Error) *refusal {
	if e.Status/100 != 4 {
		return &refusal{http.StatusBadGateway, e.Message}
	}
	return &refusal{e.Status, e.Message}
}

// connectCluster is a Connect cluster in a list.
type connectCluster struct {
	Name, Workers string
	Health        verdict
}

// connectPage lists the Connect clusters. It asks all at once, so that a dead one delays the page
// by one timeout, and hides no other. If there is only one, the page leads there.
func connectPage(v *pageRequest) error {
	if err := v.need(auth.Describe, auth.Cluster, auth.ClusterName); err != nil {
		return err
	}
	if len(v.cluster.Connect) == 1 {
		return v.redirect(connectURL(v.cluster.Connect[0]))
	}
	clusters := make([]connectCluster, len(v.cluster.Connect))
	var asking guard.Group
	for i, c := range v.cluster.Connect {
		asking.Go(func() {
			health := connectHealth(c.Connectors(v.ctx))
			health.Next = &link{Text: "Open " + c.Name(), URL: connectURL(c)}
			clusters[i] = connectCluster{c.Name(), strings.Join(c.Workers(), ", "), health}
		})
	}
	asking.Wait()
	return v.render("connect", page{Title: "Kafka Connect", Section: "/connect", Live: len(clusters) > 0, Data: clusters})
}

// connectHealth says how the connectors of a cluster are, or why that is unknown.
func connectHealth(all []connect.Status, err error) verdict {
	if err != nil {
		return verdict{Tone: "bad", Headline: "The state of the connectors is unknown.", Detail: err.Error()}
	}
	var failed []string
	var idle, tasks int64
	for _, s := range all {
		tasks += int64(s.Count(connect.Running))
		if s.HasFailed() {
			failed = append(failed, s.Name)
		} else if connectorHealth(s).Tone != "ok" {
			idle++
		}
	}
	total := plural(int64(len(all)), "connector")
	running := "Running: " + plural(tasks, "task") + "."
	switch {
	case len(all) == 0:
		return verdict{Tone: "ok", Headline: "The cluster answers, and has no connectors."}
	case len(failed) > 0:
		return verdict{Tone: "bad", Headline: fmt.Sprintf("%d of %s failed.", len(failed), total),
			Detail: fmt.Sprintf("Connect does not restart what has failed. The page of %s shows the error.", phrase.Shorten(failed[0], 120))}
	case idle > 0:
		return verdict{Tone: "warn", Headline: fmt.Sprintf("Paused, stopped or starting: %d of %s.", idle, total), Detail: "Nothing has failed. " + running}
	}
	return verdict{Tone: "ok", Headline: "All connectors run.", Detail: running}
}

// connectorRow is a connector in a list.
type connectorRow struct {
	Name, URL, Type, Worker string
	State                   tag
	Tasks, Running, Failed  int
}

// connectorsPage lists the connectors of a cluster, those with a failure first.
func connectorsPage(v *pageRequest, c *connect.Client) error {
	all, err := c.Connectors(v.ctx)
	health := connectHealth(all, err)
	slices.SortStableFunc(all, func(a, b connect.Status) int { return trueFirst(a.HasFailed(), b.HasFailed()) })
	shown, pages := paginate(v, all)
	var rows []connectorRow
	for _, s := range shown {
		// No real name is that long, and the link to a longer one could make the page huge.
		name := phrase.Shorten(s.Name, 1000)
		rows = append(rows, connectorRow{name, connectorURL(c, "connector", name), s.Type, s.Connector.Worker, stateOfInstance(s.Connector.State),
			len(s.Tasks), s.Count(connect.Running), s.Count(connect.Failed)})
	}
	p := page{Title: c.Name(), Section: "/connect", Parent: &link{Text: "Kafka Connect", URL: "/connect"}, Live: true}
	if v.may(auth.Alter, auth.Cluster, auth.ClusterName) {
		p.Actions = []link{{Text: "Create a connector", URL: connectURL(c) + "/create"}}
	}
	p.Data = map[string]any{"Health": health, "Rows": rows, "Pager": pages, "Answers": err == nil, "Workers": strings.Join(c.Workers(), ", ")}
	return v.render("connectors", p)
}

// trueFirst orders true before false.
func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

func stateOfInstance(s connect.State) tag {
	tone := map[connect.State]string{connect.Running: "ok", connect.Failed: "bad"}[s]
	return tag{strings.ToLower(phrase.Shorten(cmp.Or(string(s), "unknown"), 20)), cmp.Or(tone, "warn")}
}

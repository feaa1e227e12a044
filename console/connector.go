package console

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"tidewater/broker/auditlog"
	"tidewater/console/connect"
	"tidewater/internal/phrase"
	"tidewater/security/auth"
)

// tracesMax limits the stack traces on a connector's page.
const tracesMax = 10

// connectorView is the data of a connector's page. The page shows the parts that the worker has
// returned, and names the others in Missing.
type connectorView struct {
	URL     string
	Health  verdict
	Missing []string
	Buttons []connectorButton // empty unless the visitor may make changes

	Failures []connectorFailure
	Tasks    []taskRow
	Pager    pager
	// Topics have a URL if this cluster has them. GroupURL leads to the group of a sink.
	Topics     []link
	GroupURL   string
	Properties []connectorProperty
}

type connectorButton struct{ Text, Action string }

type connectorProperty struct {
	Name, Value string
	Hidden      bool
}

type taskRow struct {
	ID     int
	State  tag
	Worker string
}

// connectorFailure is a stack trace without secrets. Cause is the line with the innermost error.
type connectorFailure struct{ Of, Cause, Trace string }

func connectorPage(v *pageRequest, c *connect.Client) error { return showConnector(v, c, nil) }

// showConnector shows a connector, and why a change failed unless failure is nil.
func showConnector(v *pageRequest, c *connect.Client, failure error) error {
	name := v.r.URL.Query().Get("name")
	p := page{Title: phrase.Shorten(name, 120), Section: "/connect", Parent: &link{Text: c.Name(), URL: connectURL(c)}, Live: true}
	view := &connectorView{URL: connectorURL(c, "connector", name)}
	p.Data = view
	status, err := c.Status(v.ctx, name)
	if err != nil && !connect.IsNotFound(err) {
		view.Health = verdict{Tone: "bad", Headline: "The state of the connector is unknown.", Detail: err.Error()}
		return v.render("connector", p.withError(failure))
	}
	// A new connector has a configuration before it has a status.
	config, configErr := c.Config(v.ctx, name)
	if err != nil && configErr != nil {
		if connect.IsNotFound(configErr) {
			return refuse(http.StatusNotFound, "The Connect cluster %s has no connector %q. It may have been deleted.", c.Name(), p.Title)
		}
		return configErr
	}
	view.Health = connectorHealth(status)
	if status.Type != "" {
		p.Tags = []tag{{Text: phrase.Shorten(status.Type, 20)}}
	}
	slices.SortStableFunc(status.Tasks, func(a, b connect.Instance) int {
		return cmp.Or(trueFirst(a.State == connect.Failed, b.State == connect.Failed), cmp.Compare(a.ID, b.ID))
	})
	tasks, pages := paginate(v, status.Tasks)
	view.Pager = pages
	for _, t := range tasks {
		view.Tasks = append(view.Tasks, taskRow{t.ID, stateOfInstance(t.State), t.Worker})
	}
	view.addTopics(v, c, name, status.Type)

	// A trace is shown only with the configuration, which says what to remove from it.
	denied := v.need(auth.DescribeConfigs, auth.Cluster, auth.ClusterName)
	if err := cmp.Or(denied, configErr); err != nil {
		view.Missing = append(view.Missing, "The configuration and the errors are not shown. "+err.Error())
	} else {
		view.addConfig(config)
		view.addFailures(status, config)
	}
	if v.may(auth.Alter, auth.Cluster, auth.ClusterName) {
		view.Buttons = connectorButtons(status)
		if denied == nil {
			p.Actions = []link{{Text: "Edit or delete", URL: connectorURL(c, "edit", name)}}
		}
	}
	return v.render("connector", p.withError(failure))
}

func connectorHealth(s connect.Status) verdict {
	const remedy = "Connect does not restart what has failed. Remove the cause of the error, then restart."
	tasks := plural(int64(len(s.Tasks)), "task")
	switch state := s.Connector.State; {
	case state == connect.Failed:
		return verdict{Tone: "bad", Headline: "The connector failed.", Detail: remedy}
	case s.HasFailed():
		return verdict{Tone: "bad", Headline: fmt.Sprintf("%d of %s failed.", s.Count(connect.Failed), tasks), Detail: remedy}
	case state == connect.Paused:
		return verdict{Tone: "warn", Headline: "The connector is paused.", Detail: "Its tasks keep their resources, and copy no records until you resume it."}
	case state == connect.Stopped:
		return verdict{Tone: "warn", Headline: "The connector is stopped.",
			Detail: "It has no tasks. It keeps its offsets, and continues there when you resume it."}
	case state == connect.Running && len(s.Tasks) == 0:
		return verdict{Tone: "warn", Headline: "The connector has no tasks.", Detail: "It is starting, or has found nothing to copy."}
	case state != connect.Running || s.Count(connect.Running) < len(s.Tasks):
		return verdict{Tone: "warn", Headline: "The connector is starting.", Detail: "If that takes more than a few minutes, look at the logs of the workers."}
	}
	return verdict{Tone: "ok", Headline: "The connector runs.", Detail: fmt.Sprintf("It has %s, and is on the worker %s.",
		tasks, phrase.Shorten(s.Connector.Worker, 120))}
}

// connectorButtons returns the actions that make sense in a connector's state.
func connectorButtons(s connect.Status) (buttons []connectorButton) {
	add := func(useful bool, text, action string) {
		if useful {
			buttons = append(buttons, connectorButton{text, action})
		}
	}
	paused, stopped := s.Connector.State == connect.Paused, s.Connector.State == connect.Stopped
	add(s.HasFailed(), "Restart what failed", "restart-failed")
	add(paused || stopped, "Resume", "resume")
	add(!paused && !stopped, "Pause", "pause")
	add(!stopped, "Stop", "stop")
	add(!stopped, "Restart all", "restart")
	return buttons
}

// addTopics adds the topics that the connector has used and the visitor may describe.
func (view *connectorView) addTopics(v *pageRequest, c *connect.Client, name, kind string) {
	topics, err := c.Topics(v.ctx, name)
	if err != nil {
		view.Missing = append(view.Missing, "The topics are not shown. "+err.Error())
	}
	topics = slices.DeleteFunc(topics, func(t string) bool { return !v.may(auth.Describe, auth.Topic, t) })
	for _, t := range topics[:min(len(topics), rowsMax)] {
		topic := link{Text: t}
		if v.cluster.View().TopicByName(t) != nil { // the worker may use another Kafka cluster
			topic.URL = topicURL(t, "partitions")
			if kind == "sink" {
				view.GroupURL = "/group?id=" + url.QueryEscape("connect-"+name)
			}
		}
		view.Topics = append(view.Topics, topic)
	}
	if len(topics) > rowsMax {
		view.Topics = append(view.Topics, link{Text: fmt.Sprintf("and %d more", len(topics)-rowsMax)})
	}
}

func (view *connectorView) addConfig(config *connect.Config) {
	masked := config.Masked()
	for _, name := range slices.Sorted(maps.Keys(masked)) {
		view.Properties = append(view.Properties, connectorProperty{name, phrase.Shorten(masked[name], 2000), masked[name] == connect.Hidden})
	}
	if len(config.Undeclared) > 0 {
		view.Missing = append(view.Missing, fmt.Sprintf("The worker did not say which properties of %s are passwords, so all their values are hidden. "+
			"Check that the plugin is installed, and that the worker has Kafka 3.2 or later.", phrase.Shorten(strings.Join(config.Undeclared, ", "), 300)))
	}
}

// addFailures adds the first traces. Tasks that failed with the same trace share an entry.
func (view *connectorView) addFailures(s connect.Status, config *connect.Config) {
	entries, scrub := map[string]int{}, config.Scrubber()
	add := func(of, trace string) {
		if i, seen := entries[trace]; seen {
			view.Failures[i].Of = phrase.Shorten(view.Failures[i].Of+", "+of, 120)
		} else if trace != "" && len(entries) < tracesMax {
			entries[trace] = len(view.Failures)
			trace = scrub(trace)
			view.Failures = append(view.Failures, connectorFailure{of, rootCause(trace), trace})
		}
	}
	add("the connector", s.Connector.Trace)
	for _, t := range s.Tasks {
		add(fmt.Sprint("task ", t.ID), t.Trace)
	}
}

// rootCause returns the innermost exception of a Java stack trace.
func rootCause(trace string) string {
	const marker = "\nCaused by: "
	if i := strings.LastIndex(trace, marker); i >= 0 {
		trace = trace[i+len(marker):]
	}
	line, _, _ := strings.Cut(trace, "\n")
	return phrase.Shorten(line, 500)
}

var connectorActions = map[string]connect.Action{
	"pause": connect.Pause, "resume": connect.Resume, "stop": connect.Stop, "delete": connect.Delete,
	"restart": connect.Restart, "restart-failed": connect.RestartFailed,
}

// controlConnector applies the action of a button: one of connectorActions, or a task's restart.
func controlConnector(v *pageRequest, c *connect.Client) error {
	name, form := v.r.URL.Query().Get("name"), v.r.PostForm
	verb := form.Get("action")
	action, known := connectorActions[verb]
	attributes := []any{"connect", c.Name(), "connector", phrase.Shorten(name, 200)}
	details := auditlog.Details{"action": verb}
	switch task, err := formNumber(form, "task", 32); {
	case err == nil && task >= 0:
		verb, action, attributes = "restart", connect.RestartTask(int(task)), append(attributes, "task", task)
		details = auditlog.Details{"action": verb, "task": task}
	case !known:
		return refuse(http.StatusBadRequest, "The form names no action. Go back, reload the page, and try again.")
	case verb == "delete" && strings.TrimSpace(form.Get("confirm")) != strings.TrimSpace(name):
		return showConnector(v, c, refuse(http.StatusBadRequest, "Nothing was deleted. To confirm, type the name of the connector."))
	}
	err := c.Apply(v.ctx, name, action)
	auditConnector(v, c, "control", name, details, err)
	if err != nil {
		return showConnector(v, c, err)
	}
	v.changed(verb+" connector", attributes...)
	if verb == "delete" {
		return v.redirect(connectURL(c) + "?done=connector-deleted")
	}
	return v.redirect(connectorURL(c, "connector", name) + "&done=connector-asked")
}

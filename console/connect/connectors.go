package connect

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
)

// State is the state of a connector or a task. A worker may report others than the constants.
type State string

// The states that the console treats differently from the rest.
const (
	Running State = "RUNNING"
	Paused  State = "PAUSED"
	Stopped State = "STOPPED"
	Failed  State = "FAILED"
)

// Instance is a connector or a task on a worker.
type Instance struct {
	ID     int // of a task
	State  State
	Worker string `json:"worker_id"`
	// Trace is the stack trace of a failure. It may quote secrets: show it through Config.Scrubber.
	Trace string
}

// Status is the state of a connector and its tasks.
type Status struct {
	Name      string
	Type      string // "source" or "sink"
	Connector Instance
	Tasks     []Instance
}

// Count returns how many tasks are in a state.
func (s Status) Count(state State) (n int) {
	for _, t := range s.Tasks {
		if t.State == state {
			n++
		}
	}
	return n
}

// HasFailed reports whether the connector or one of its tasks has failed.
func (s Status) HasFailed() bool { return s.Connector.State == Failed || s.Count(Failed) > 0 }

// resource returns the path of an element of a collection, followed by rest.
func resource(collection, name, rest string) (string, error) {
	if name == "" || name == "." || name == ".." { // a server resolves these to another resource
		return "", &Error{http.StatusBadRequest, fmt.Sprintf("%q cannot be the name of a connector or a plugin.", name)}
	}
	return collection + url.PathEscape(name) + rest, nil
}

// onConnector sends a request whose path is relative to a connector.
func (c *Client) onConnector(ctx context.Context, name string, r request, answer any) (err error) {
	if r.path, err = resource("/connectors/", name, r.path); err != nil {
		return err
	}
	return c.do(ctx, r, answer)
}

// Connectors returns all connectors, sorted by name and without traces (KIP-465).
func (c *Client) Connectors(ctx context.Context) ([]Status, error) {
	var answer map[string]struct{ Status Status }
	if err := c.do(ctx, request{method: http.MethodGet, path: "/connectors?expand=status"}, &answer); err != nil {
		return nil, err
	}
	all := make([]Status, 0, len(answer))
	for name, entry := range answer {
		s := entry.Status
		s.Name, s.Connector.Trace = name, ""
		for i := range s.Tasks {
			s.Tasks[i].Trace = ""
		}
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b Status) int { return cmp.Compare(a.Name, b.Name) })
	return all, nil
}

// Status returns the state of a connector. A new connector is not found until a worker starts it.
func (c *Client) Status(ctx context.Context, name string) (s Status, err error) {
	err = c.onConnector(ctx, name, request{method: http.MethodGet, path: "/status"}, &s)
	return s, err
}

// Topics returns the topics that a connector has used, sorted (KIP-558).
func (c *Client) Topics(ctx context.Context, name string) ([]string, error) {
	var answer map[string]struct{ Topics []string }
	if err := c.onConnector(ctx, name, request{method: http.MethodGet, path: "/topics"}, &answer); err != nil {
		return nil, err
	}
	return slices.Sorted(slices.Values(answer[name].Topics)), nil
}

// Action is a change of a connector that needs no input.
type Action struct{ method, path string }

// The actions on a whole connector. Workers apply them asynchronously.
var (
	Pause  = Action{http.MethodPut, "/pause"}
	Resume = Action{http.MethodPut, "/resume"}
	// Stop also shuts the tasks down (KIP-875, Kafka 3.5).
	Stop = Action{http.MethodPut, "/stop"}
	// Restart restarts the connector and all its tasks, and RestartFailed those of them that have
	// failed (KIP-745, Kafka 3.0).
	Restart       = Action{http.MethodPost, "/restart?includeTasks=true"}
	RestartFailed = Action{http.MethodPost, "/restart?includeTasks=true&onlyFailed=true"}
	Delete        = Action{http.MethodDelete, ""}
)

// RestartTask returns the action that restarts one task.
func RestartTask(id int) Action { return Action{http.MethodPost, fmt.Sprintf("/tasks/%d/restart", id)} }

// Apply requests an action for a connector.
func (c *Client) Apply(ctx context.Context, name string, a Action) error {
	return c.onConnector(ctx, name, request{method: a.method, path: a.path}, nil)
}

// Plugin is a connector class that the workers have.
type Plugin struct{ Class, Type, Version string }

// Plugins returns the connector classes, in the worker's order.
func (c *Client) Plugins(ctx context.Context) (all []Plugin, err error) {
	err = c.do(ctx, request{method: http.MethodGet, path: "/connector-plugins"}, &all)
	return all, err
}

// Definition is a property that a plugin declares.
type Definition struct {
	Name, Type, Documentation string
	Required                  bool
	Default                   string `json:"default_value"`
}

// Definitions returns the properties of a connector, converter, transformation or predicate
// (KIP-769, Kafka 3.2).
func (c *Client) Definitions(ctx context.Context, class string) (all []Definition, err error) {
	path, err := resource("/connector-plugins/", class, "/config")
	if err != nil {
		return nil, err
	}
	err = c.do(ctx, request{method: http.MethodGet, path: path}, &all)
	return all, err
}

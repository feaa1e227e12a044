package connect

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"tidewater/internal/phrase"
)

// problemsMax limits the problems that a validation returns.
const problemsMax = 50

var (
	// routingName matches the properties that can decide where a connector sends a secret, which
	// server it trusts, or which code gets the secret.
	routingName = regexp.MustCompile(`(?i)url|uri|host|server|endpoint|address|proxy|broker|node|contact|domain|region|account|instance|tenant|` +
		`connection(?:[-_.]?string)?$|dsn|jdbc|driver|ssl|tls|cert|trust|secur|verif|encrypt|sasl|jaas|auth|protocol|scheme|` +
		`class|factory|provider|plugin|reporter|handler|script|command|(?:^|[-_.])(?:ports?|ip|addr)(?:$|[-_.])`)
	// routingValue matches values with an address, or with a reference that the worker resolves.
	routingValue = regexp.MustCompile(`://|\$\{[\w.-]+:|[\w\]]:\d{2,5}\b|\d+\.\d+\.\d+\.\d+`)
	// passwordName matches properties that hold only a password, even if routingName matches them.
	passwordName = regexp.MustCompile(`(?i)(?:password|secret)$`)
)

// Edit is a new configuration for a connector.
type Edit struct {
	// Changed lists the properties that are added, removed or different, and Kept the secrets that
	// are taken from the stored configuration. Both are sorted.
	Changed, Kept []string

	name    string
	values  map[string]string
	secrets []string
}

// Edit returns the configuration that a person has typed for the connector name. A property with
// the value Hidden keeps its stored secret. Edit refuses that if the property has no such secret,
// or if another change could send the secret elsewhere or reveal it.
func (c *Config) Edit(name string, typed map[string]string) (*Edit, error) {
	refuse := func(format string, args ...any) (*Edit, error) {
		return nil, &Error{http.StatusBadRequest, phrase.Shorten(fmt.Sprintf(format, args...), messageBytesMax)}
	}
	if err := checkSize(typed); err != nil {
		return nil, err
	}
	switch other, named := typed[NameProperty]; {
	case name == "" || name == "." || name == "..":
		return refuse("Set the property %q to the name of the connector.", NameProperty)
	case named && other != name:
		return refuse("A connector cannot be renamed. Set %q to %q, or create a new connector.", NameProperty, name)
	case typed[ClassProperty] == "":
		return refuse("Set the property %q to the class of a plugin.", ClassProperty)
	}
	e := &Edit{name: name, values: maps.Clone(typed), secrets: c.secrets()}
	e.values[NameProperty] = name
	for _, property := range slices.Sorted(maps.Keys(e.values)) {
		switch value := e.values[property]; {
		case value == Hidden && c.secret[property]:
			// A secret returns only to its own property, where it stays hidden.
			e.values[property], e.Kept = c.values[property], append(e.Kept, property)
		case strings.Contains(value, Hidden) && value != c.values[property]:
			return refuse("%s keeps a stored secret only as the whole value of its own property. Enter the value of %s.", Hidden, property)
		case c.secret[property] || value != c.values[property] || !has(c.values, property):
			// A typed secret counts as changed even if it is the same, so that no guess is confirmed.
			e.Changed = append(e.Changed, property)
		}
	}
	for property := range c.values {
		if !has(e.values, property) {
			e.Changed = append(e.Changed, property)
		}
	}
	slices.Sort(e.Changed)
	for _, property := range e.Changed {
		if len(e.Kept) > 0 && c.reroutes(property, e.values[property]) {
			return refuse("The change of %s could send the stored secrets to another place. Enter their values again: %s.",
				property, strings.Join(e.Kept, ", "))
		}
	}
	return e, nil
}

func has(values map[string]string, property string) bool {
	_, ok := values[property]
	return ok
}

// reroutes reports whether a new value of a property could expose the other secrets. The result
// depends on no stored secret, so that a refusal reveals nothing about one.
func (c *Config) reroutes(property, value string) bool {
	switch {
	case pluginProperty.MatchString(property):
		return true // another plugin need not declare the same properties as passwords
	case passwordName.MatchString(property):
		return false
	}
	return routingName.MatchString(property) || routingValue.MatchString(value) || !c.secret[property] && routingValue.MatchString(c.values[property])
}

// Problem is what a plugin finds wrong with a property.
type Problem struct{ Property, Message string }

// Validate lets the plugin check a configuration, and returns the first problems. It stores
// nothing, but a plugin may connect to its database or service with the secrets.
func (c *Client) Validate(ctx context.Context, e *Edit) ([]Problem, error) {
	path, err := resource("/connector-plugins/", e.values[ClassProperty], "/config/validate")
	if err != nil {
		return nil, err
	}
	var answer struct {
		Configs []struct {
			Value struct {
				Name   string
				Errors []string
			}
		}
	}
	if err := c.do(ctx, request{http.MethodPut, path, e.values, e.secrets}, &answer); err != nil {
		return nil, err
	}
	var problems []Problem
	s := newScrubber(e.secrets)
	for _, property := range answer.Configs {
		for _, message := range property.Value.Errors[:min(len(property.Value.Errors), problemsMax-len(problems))] {
			problems = append(problems, Problem{property.Value.Name, phrase.Shorten(s.scrub(message), messageBytesMax)})
		}
	}
	return problems, nil
}

// Create creates a connector. It fails if the name exists.
func (c *Client) Create(ctx context.Context, e *Edit) error {
	return c.do(ctx, request{http.MethodPost, "/connectors", map[string]any{"name": e.name, "config": e.values}, e.secrets}, nil)
}

// Update replaces the configuration of a connector, which restarts it.
func (c *Client) Update(ctx context.Context, e *Edit) error {
	return c.onConnector(ctx, e.name, request{http.MethodPut, "/config", e.values, e.secrets}, nil)
}

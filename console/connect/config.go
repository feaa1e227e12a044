package connect

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

const (
	// ClassProperty names a connector's plugin, and NameProperty the connector.
	ClassProperty, NameProperty = "connector.class", "name"

	// propertiesMax and configBytesMax limit a connector's properties. The search for secrets
	// reads all of them for each page.
	propertiesMax, configBytesMax = 1000, 256 << 10
	// pluginsMax limits the plugins of one connector whose definitions are requested.
	pluginsMax = 32
)

var (
	// pluginProperty matches the properties that name a plugin. One of its groups is the prefix of
	// that plugin's properties, without the last dot.
	pluginProperty = regexp.MustCompile(`^(?:connector\.class|((?:key|value|header)\.converter)|((?:transforms|predicates)\..+)\.type)$`)
	// plainProperty matches the properties of Connect itself, which have no secrets.
	plainProperty = regexp.MustCompile(`^(?:name|tasks\.max|topics|topics\.regex|transforms|predicates)$`)
)

// Config is the configuration of a connector, with its secrets. The zero value is that of a
// connector that does not exist yet.
type Config struct {
	values map[string]string
	secret map[string]bool
	// Undeclared lists the plugins whose definitions the worker did not return. All their values are
	// hidden, because any of them could be a password.
	Undeclared []string
}

// Config returns the configuration of a connector. A value is a secret if its plugin declares it as
// a password, or if its name or content looks like one.
func (c *Client) Config(ctx context.Context, name string) (*Config, error) {
	cfg := &Config{secret: map[string]bool{}}
	if err := c.onConnector(ctx, name, request{method: http.MethodGet, path: "/config"}, &cfg.values); err != nil {
		return nil, err
	}
	if err := checkSize(cfg.values); err != nil {
		return nil, err
	}
	ctx, stop := context.WithTimeout(ctx, readTimeout) // for all plugins together
	defer stop()
	asked := 0
	for _, property := range slices.Sorted(maps.Keys(cfg.values)) {
		if m := pluginProperty.FindStringSubmatch(property); m != nil {
			if asked++; asked > pluginsMax {
				stop() // the remaining plugins count as undeclared
			}
			definitions, err := c.Definitions(ctx, cfg.values[property])
			cfg.declare(strings.TrimPrefix(m[1]+m[2]+".", "."), cfg.values[property], definitions, err == nil)
		}
	}
	for property, value := range cfg.values {
		public := value == "" || value == "true" || value == "false" || reference.MatchString(value) ||
			plainProperty.MatchString(property) || pluginProperty.MatchString(property)
		cfg.secret[property] = !public && (cfg.secret[property] || looksSecret(property, value))
	}
	return cfg, nil
}

// declare marks the passwords of a plugin whose properties begin with prefix.
func (c *Config) declare(prefix, class string, definitions []Definition, known bool) {
	if !known {
		c.Undeclared = append(c.Undeclared, class)
		for property := range c.values {
			c.secret[property] = c.secret[property] || strings.HasPrefix(property, prefix)
		}
		return
	}
	for _, d := range definitions {
		if d.Type == "PASSWORD" && c.values[prefix+d.Name] != "" {
			c.secret[prefix+d.Name] = true
		}
	}
}

func checkSize(values map[string]string) error {
	size := 0
	for property, value := range values {
		size += len(property) + len(value)
	}
	if len(values) > propertiesMax || size > configBytesMax {
		return &Error{http.StatusBadRequest,
			fmt.Sprintf("The configuration is too large: the console handles at most %d properties and %d KiB. Use the worker's REST API.",
				propertiesMax, configBytesMax>>10)}
	}
	return nil
}

// Masked returns the properties, with Hidden in place of each secret.
func (c *Config) Masked() map[string]string {
	masked := maps.Clone(c.values)
	for property := range masked {
		if c.secret[property] {
			masked[property] = Hidden
		}
	}
	return masked
}

func (c *Config) secrets() (all []string) {
	for property, value := range c.values {
		if c.secret[property] {
			all = append(all, value)
		}
	}
	return all
}

// Scrubber returns a function that removes the connector's secrets from a stack trace, and whatever
// looks like a secret. The function keeps at most the first 64 KiB of the trace. It cannot know the
// values of config providers.
func (c *Config) Scrubber() func(trace string) string { return newScrubber(c.secrets()).scrub }

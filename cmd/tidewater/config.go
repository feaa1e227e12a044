package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"tidewater/internal/spelling"
	"tidewater/security/clusterinit"
)

// configFile is read when --config names none and it exists.
const configFile = "tidewater.yaml"

// mapFlag is the type of a flag that takes a list of NAME=VALUE.
const mapFlag = "stringToString"

// fillConfig sets every flag that the command line does not have, from the environment or else from
// the configuration file.
func fillConfig(c *cobra.Command, path string) error {
	file, err := readConfigFile(path)
	if err != nil {
		return err
	}
	path = cmp.Or(path, configFile) // for messages
	var faults []error
	known := flagNames(c)
	warnOfVariables(c, known)
	c.Flags().VisitAll(func(f *pflag.Flag) {
		value, source, ok := file[f.Name], path, false
		if _, ok = file[f.Name]; ok {
			delete(file, f.Name)
		}
		name := variable(f.Name)
		if v, set := os.LookupEnv(name); set {
			value, source, ok = v, name, true
		}
		if f.Changed || !ok || value == "" && f.Value.Type() == mapFlag {
			return // such a flag takes no empty list
		}
		if err := f.Value.Set(value); err != nil {
			if number := (*strconv.NumError)(nil); errors.As(err, &number) {
				err = fmt.Errorf("%q is not a number: %w", number.Num, number.Err)
			}
			faults = append(faults, fmt.Errorf("%s: %s: %w", source, f.Name, err))
		}
	})
	for _, key := range slices.Sorted(maps.Keys(file)) {
		faults = append(faults, fmt.Errorf("%s: unknown key %q%s (see '%s --help')", path, key, spelling.DidYouMean(key, known), c.CommandPath()))
	}
	if len(faults) > 0 {
		return usageError{errors.Join(faults...)}
	}
	return nil
}

const variablePrefix = "TIDEWATER_"

// variable is the name that a key has in the environment.
func variable(key string) string {
	return variablePrefix + strings.ToUpper(strings.ReplaceAll(key, "-", "_"))
}

// warnOfVariables names those that look like a key with a typing error. They are
// no faults: Kubernetes sets TIDEWATER_PORT for a service of the name tidewater.
func warnOfVariables(c *cobra.Command, keys []string) {
	names := make([]string, len(keys))
	for i, key := range keys {
		names[i] = variable(key)
	}
	for _, set := range os.Environ() {
		name, _, _ := strings.Cut(set, "=")
		if !strings.HasPrefix(name, variablePrefix) || slices.Contains(names, name) {
			continue
		}
		if meant := spelling.DidYouMean(name, names); meant != "" {
			fmt.Fprintf(c.ErrOrStderr(), "unknown environment variable %s is ignored%s\n", name, meant)
		}
	}
}

func readConfigFile(path string) (map[string]string, error) {
	explicit := path != ""
	if !explicit {
		path = configFile
	}
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) && !explicit {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	var raw map[string]any
	if err := yaml.Unmarshal(text, &raw); err != nil {
		return nil, usageError{fmt.Errorf("read configuration %s: %w", path, err)}
	}
	keys := make(map[string]string, len(raw))
	for k, v := range raw {
		keys[k] = configText(v)
	}
	return clusterinit.Expand(keys, path)
}

// configText is a value of the file as a flag takes it: a list with commas, a map as a
// list of NAME=VALUE, a list of maps as YAML, and nothing where a key has no value.
func configText(v any) string {
	if v == nil {
		return ""
	}
	if m, ok := v.(map[string]any); ok {
		var pairs []any
		for _, name := range slices.Sorted(maps.Keys(m)) {
			pairs = append(pairs, fmt.Sprintf("%s=%v", name, m[name]))
		}
		v = pairs
	}
	list, ok := v.([]any)
	if !ok {
		return fmt.Sprint(v)
	}
	if slices.ContainsFunc(list, func(item any) bool { _, isMap := item.(map[string]any); return isMap }) {
		text, _ := yaml.Marshal(list) // it was YAML a moment ago
		return string(text)
	}
	items := make([]string, len(list))
	for i, one := range list {
		if items[i] = fmt.Sprint(one); strings.ContainsAny(items[i], ",\"") {
			items[i] = `"` + strings.ReplaceAll(items[i], `"`, `""`) + `"`
		}
	}
	return strings.Join(items, ",")
}

package bundle

import (
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Source serves what only a broker's process has. It needs a login in front of it.
type Source struct {
	Log *Log
	// Settings are the broker's, by their names. Environment is as os.Environ returns it.
	Settings    map[string]string
	Environment []string
}

// Handle adds the paths of the log and the settings to mux.
func (s *Source) Handle(mux *http.ServeMux) {
	mux.HandleFunc("GET /debug/log", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = io.WriteString(w, newRedactor(s.secrets()).redact(s.Log.String())) // the client may have left
	})
	mux.HandleFunc("GET /debug/settings", func(w http.ResponseWriter, _ *http.Request) {
		r, shown := newRedactor(s.secrets()), map[string]string{}
		for name, value := range s.Settings {
			if shown[name] = r.redact(value); value != "" && isSecret(name) {
				shown[name] = removed
			}
		}
		w.Header().Set("Content-Type", "application/json")
		e := json.NewEncoder(w)
		e.SetEscapeHTML(false)
		e.SetIndent("", "  ")
		_ = e.Encode(shown)
	})
}

// isSecret reports whether a setting or a variable of this name has a secret as its value. Going by
// the name also covers settings that are added later.
func isSecret(name string) bool {
	name = strings.ReplaceAll(strings.ToLower(name), "_", "-")
	if strings.HasSuffix(name, "-file") || strings.HasSuffix(name, "-path") {
		return false
	}
	secret, _ := regexp.MatchString(secretWords+`|token$|headers$|connection-string`, name)
	return secret
}

// secrets returns the secret values of the process. It reads the files each time, as the broker
// does.
func (s *Source) secrets() (all []string) {
	for _, variable := range s.Environment {
		if name, value, _ := strings.Cut(variable, "="); isSecret(name) {
			all = append(all, value)
		}
	}
	secretFile := regexp.MustCompile(`(token|keys?|users|secret|password)-file$`)
	for name, value := range s.Settings {
		if isSecret(name) {
			all = append(all, value)
		} else if secretFile.MatchString(name) {
			all = append(all, secretsIn(value)...)
		}
	}
	return all
}

// secretsIn returns the secrets of a file: a YAML list of settings, or a secret on each line, alone
// or after NAME and a colon.
func secretsIn(path string) (all []string) {
	text, _ := os.ReadFile(path) // the broker cannot have used a file that it cannot read
	var listed []map[string]yaml.Node
	if yaml.Unmarshal(text, &listed) == nil && len(listed) > 0 {
		for _, settings := range listed {
			for name, value := range settings {
				all = appendSecrets(all, name, &value)
			}
		}
		return all
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" {
			_, password, _ := strings.Cut(line, ":")
			all = append(all, line, strings.TrimSpace(password))
		}
	}
	return all
}

// appendSecrets adds the value of a setting if it is secret, and those of the settings inside it.
func appendSecrets(all []string, name string, value *yaml.Node) []string {
	if isSecret(name) {
		all = append(all, cmp.Or(value.Alias, value).Value)
	}
	for i := 0; value.Kind == yaml.MappingNode && i+1 < len(value.Content); i += 2 {
		all = appendSecrets(all, value.Content[i].Value, value.Content[i+1])
	}
	return all
}

package server

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// Shows what can be checked of the profiles in docker-compose.yml without Docker: the mounted files
// exist, their addresses are those of services, and no port is open to other machines.
func TestComposeProfilesMountWhatExists(t *testing.T) {
	var compose struct {
		Services map[string]struct{ Profiles, Ports, Volumes []string }
	}
	text := readRepo(t, "docker-compose.yml")
	if err := yaml.Unmarshal(text, &compose); err != nil {
		t.Fatal(err)
	}
	address := regexp.MustCompile(`(?:http://|")([a-z][a-z0-9-]*)(:\d+)`)
	for _, name := range []string{"prometheus", "grafana", "trino", "spark"} {
		service := compose.Services[name]
		if len(service.Profiles) == 0 || len(service.Volumes) == 0 {
			t.Errorf("service %s lacks a profile or its files", name)
		}
		for _, port := range service.Ports {
			if !strings.HasPrefix(port, "127.0.0.1:") {
				t.Errorf("%s has no login, and publishes %s to other machines", name, port)
			}
		}
		for _, volume := range service.Volumes {
			source, _, _ := strings.Cut(volume, ":")
			if !strings.HasPrefix(source, "./") {
				continue
			}
			// Docker would mount an empty directory in place of a missing file.
			mounted, err := os.ReadFile(filepath.Join("..", source))
			if err != nil {
				t.Errorf("%s mounts %s: %v", name, source, err)
			}
			for _, m := range address.FindAllStringSubmatch(string(mounted), -1) {
				if !strings.Contains(strings.Join(compose.Services[m[1]].Ports, " ")+" ", m[2]+" ") {
					t.Errorf("%s names %s%s, where no service listens", source, m[1], m[2])
				}
			}
		}
	}
}

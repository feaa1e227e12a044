package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidewater/schema/language"
)

func TestBrokerTriesNewSchemasInAChild(t *testing.T) {
	t.Parallel()
	s, n := newSchemaSite(t, t.TempDir()), 0
	self, _ := os.Readlink("/proc/self/exe")
	until(t, "a child tries a schema", func() error {
		n++ // an idle child ends, so each attempt has a new schema
		s.register(fmt.Sprint("s", n), language.Avro, fmt.Sprintf(`{"type":"fixed","name":"F","size":%d}`, n))
		processes, _ := filepath.Glob("/proc/[0-9]*")
		for _, dir := range processes {
			if binary, _ := os.Readlink(dir + "/exe"); binary != self {
				continue
			}
			if arguments, _ := os.ReadFile(dir + "/cmdline"); strings.Contains(string(arguments), "--run-schema-trial") {
				return nil
			}
		}
		return errors.New("there is none")
	})
	if got := s.request("registry", "/subjects/s1/versions", `{"schema":"{"}`); !strings.Contains(got, "Invalid schema of type AVRO") {
		t.Errorf("an invalid schema gets %s", got)
	}
}

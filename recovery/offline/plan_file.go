package offline

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// readPlan decodes the plan that a command on the stopped data directory left for the next start.
// It returns false if there is no such file, or with an error.
func readPlan(path string, version int, plan any) (found bool, err error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	// The version comes first: the rest of another version's plan may not fit into the struct.
	var head struct {
		Version int `json:"version"`
	}
	if err == nil {
		err = json.Unmarshal(text, &head)
	}
	if err == nil && head.Version != version {
		return false, fmt.Errorf("%s has version %d, this build reads %d: start the broker with the build that wrote the file", path, head.Version, version)
	}
	if err == nil {
		err = json.Unmarshal(text, plan)
	}
	if err != nil {
		return false, fmt.Errorf("read %s: %w", path, err)
	}
	return true, nil
}

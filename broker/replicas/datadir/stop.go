package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// StopFile says that the broker has promised a promote to ack no more records. The promise holds
// after a restart, also if the bucket cannot be reached then.
const StopFile = "stop.json"

// Stop is the step of the handover that the broker has answered (restore.Step). The zero value
// means that there is none.
type Stop struct {
	Step      uint64 `json:"step"`
	ExpiresMs int64  `json:"expires_ms"`
}

// stopFile is the content of StopFile. It counts only for the cluster and incarnation that it
// names.
type stopFile struct {
	Version     int    `json:"version"`
	Cluster     string `json:"cluster_id"`
	Incarnation uint64 `json:"incarnation"`
	Stop
}

const stopVersion = 1

// LoadStop returns the stop that holds for the broker in dir.
func LoadStop(dir string, id *Identity) (Stop, error) {
	path := filepath.Join(dir, StopFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Stop{}, nil
	}
	var f stopFile
	if err == nil {
		err = json.Unmarshal(text, &f)
	}
	switch {
	case err != nil:
		return Stop{}, fmt.Errorf("read %s: %w; delete the file if no read replica is being promoted", path, err)
	case f.Version != stopVersion:
		return Stop{}, fmt.Errorf("%s has version %d, this build reads %d: use the build that wrote it", path, f.Version, stopVersion)
	case f.Cluster != id.Cluster || f.Incarnation != id.Incarnation:
		return Stop{}, nil
	}
	return f.Stop, nil
}

// Save replaces the stop in dir, so that it lasts.
func (s Stop) Save(dir string, id *Identity) error {
	text, err := json.Marshal(stopFile{Version: stopVersion, Cluster: id.Cluster, Incarnation: id.Incarnation, Stop: s})
	if err != nil {
		return err
	}
	return WriteFile(filepath.Join(dir, StopFile), append(text, '\n'))
}

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"tidewater/internal/devenv/run"
)

const (
	// readyTimeout limits the start of a process, stopTimeout its end.
	readyTimeout = 60 * time.Second
	stopTimeout  = 60 * time.Second
	// logLines are shown of each process when a step fails.
	logLines = 15
)

// cli runs a tidewater command to its end and returns what it printed.
func (d *demo) cli(ctx context.Context, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, d.processes.Binary, args...).Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return string(out), fmt.Errorf("tidewater %s: %s", strings.Join(args, " "), strings.TrimSpace(string(exit.Stderr)))
	}
	return string(out), err
}

// ports are where the demo's servers listen: the documented ports where they
// are free, others where they are not.
type ports struct {
	s3, kafka, admin, catalog, replicaKafka, replicaAdmin, replicaCatalog string
	lock                                                                  *os.File // open as long as they are used
}

// freePorts chooses the ports. The documented ones are for one demo at a time, by a lock that ends
// with the process: two demos that begin together would both find them free, and one would talk to
// the other's broker.
func freePorts() (ports, error) {
	var p ports
	lock, err := os.OpenFile(filepath.Join(os.TempDir(), "tidewater-demo.lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return p, err
	}
	p.lock = lock
	alone := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
	if err := run.FreeAddrs(&p.s3, &p.kafka, &p.admin, &p.catalog, &p.replicaKafka, &p.replicaAdmin, &p.replicaCatalog); err != nil || !alone {
		return p, err
	}
	for port, addr := range map[int]*string{9000: &p.s3, 9092: &p.kafka, 9644: &p.admin, 8181: &p.catalog,
		9192: &p.replicaKafka, 9744: &p.replicaAdmin, 8281: &p.replicaCatalog} {
		if run.IsFree(port) {
			*addr = run.Loopback(port)
		}
	}
	return p, nil
}

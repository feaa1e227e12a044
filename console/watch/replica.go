package watch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"time"

	"tidewater/broker/admin"
)

const (
	// roleBytesMax limits the answer of a replica, which has about 100 bytes.
	roleBytesMax = 4 << 10
	// secondsMax limits a duration in an answer, so that it fits time.Duration. It is about 30 years.
	secondsMax = 1e9
)

var clusterID = regexp.MustCompile(`^[\w-]{22}$`)

// Replica is what one address of Config.Replicas has answered.
type Replica struct {
	Name, URL string
	// Role is the newest answer. It is nil before the first poll, and if the newest one failed.
	Role *admin.Role
	// Failure says why the newest poll failed; it is empty otherwise.
	Failure string
	// Answered is the time of the last valid answer, zero if there was none.
	Answered time.Time
}

// Follows reports whether the newest answer is that of a read replica of a cluster.
func (r Replica) Follows(cluster string) bool {
	return r.Role != nil && r.Role.Kind == admin.RoleReadReplica && r.Role.Cluster == cluster
}

// Replicas returns the newest results, in the order of Config.Replicas.
func (w *Watcher) Replicas() []Replica {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.replicas)
}

// Lag returns the highest lag in seconds among the read replicas that follow a cluster. It returns
// false if none of them answers.
func (w *Watcher) Lag(cluster string) (seconds float64, known bool) {
	for _, r := range w.Replicas() {
		if r.Follows(cluster) {
			seconds, known = max(seconds, r.Role.LagSeconds), true
		}
	}
	return seconds, known
}

func (w *Watcher) pollReplica(ctx context.Context, i int) {
	role, err := w.askRole(ctx, w.Replicas()[i].URL)
	w.mu.Lock()
	defer w.mu.Unlock()
	r := &w.replicas[i]
	if err != nil {
		r.Role, r.Failure = nil, describe(err)
		return
	}
	r.Role, r.Failure, r.Answered = role, "", time.Now()
}

func (w *Watcher) askRole(ctx context.Context, address string) (*admin.Role, error) {
	text, err := w.get(ctx, address+admin.RolePath, roleBytesMax)
	switch {
	case errors.Is(err, statusError(http.StatusServiceUnavailable)):
		return nil, errors.New("the broker is starting or stopping (HTTP status 503)")
	case errors.Is(err, statusError(http.StatusNotFound)), errors.Is(err, statusError(http.StatusUnauthorized)),
		errors.Is(err, statusError(http.StatusForbidden)):
		return nil, fmt.Errorf("%w: this is no admin address", err)
	case err != nil:
		return nil, err
	}
	role := new(admin.Role)
	if json.Unmarshal(text, role) != nil || !clusterID.MatchString(role.Cluster) || role.LagSeconds < 0 ||
		!slices.Contains([]admin.RoleKind{admin.RoleWritable, admin.RoleReadReplica, admin.RoleRehearsal}, role.Kind) {
		return nil, errors.New("the address is not that of a Tidewater broker")
	}
	role.LagSeconds = min(role.LagSeconds, secondsMax)
	return role, nil
}

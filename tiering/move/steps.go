package move

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

const (
	// Prefix is the folder that moves. It has all clusters of a bucket.
	Prefix = manifest.DefaultTenant + "/"
	// stepsPrefix is the part of Prefix that belongs to one bucket and is never copied.
	stepsPrefix = Prefix + "move/"
	stepVersion = 1
	// stepBytesMax bounds a step and an answer.
	stepBytesMax = 16 << 10
)

// Action is what a step says about its bucket.
type Action string

// The actions. A bucket without steps decides.
const (
	// Copy announces a move. The bucket still decides.
	Copy Action = "copy"
	// Pause holds all results back until Moved or Resume.
	Pause Action = "pause"
	// Resume ends a move without a switch.
	Resume Action = "resume"
	// Moved makes the other bucket decide.
	Moved Action = "moved"
	// Incoming marks a copy. It decides once the other bucket has Moved with the same ID.
	Incoming Action = "incoming"
	// Arrived records that, so that the old bucket is not needed any more.
	Arrived Action = "arrived"
)

// Step is an entry of a bucket's log of moves. The zero value stands before the first one.
type Step struct {
	Version int    `json:"version"`
	Number  uint64 `json:"number"`
	Action  Action `json:"action"`
	// ID is unique to one Run. Origin is the ID of the first Run that involved these clusters.
	ID     string `json:"id"`
	Origin string `json:"origin"`
	// Other is the URL of the move's other bucket.
	Other string `json:"other"`
	// PauseMs is how long brokers wait for the end of a Pause.
	PauseMs int64 `json:"pause_ms,omitempty"`
}

// moving reports whether the bucket is the source of a move that is under way.
func (s Step) moving() bool { return s.Action == Copy || s.Action == Pause }

// then returns the step of the same move that follows s.
func (s Step) then(a Action) Step {
	s.Number, s.Action = s.Number+1, a
	return s
}

func (s Step) pauseMax() time.Duration { return time.Duration(s.PauseMs) * time.Millisecond }

func stepKey(n uint64) string { return fmt.Sprintf("%s%016d", stepsPrefix, n) }

func answerKey(id, broker string) string { return stepsPrefix + "answers/" + id + "/" + broker }

// newest reads the steps that follow known. left reports that the clusters were in another bucket
// meanwhile, even if they are back.
func newest(ctx context.Context, store objstore.Store, known Step) (last Step, left bool, err error) {
	for last = known; ; {
		key := stepKey(last.Number + 1)
		body, err := store.Get(ctx, key, 0, stepBytesMax)
		if errors.Is(err, objstore.ErrNotFound) {
			return last, left, nil
		}
		if err != nil {
			return known, false, err
		}
		var s Step
		if err := json.Unmarshal(body, &s); err != nil || s.Number != last.Number+1 || s.Version != stepVersion || !s.Action.known() {
			// This may be the error page of a proxy, so callers try again.
			return known, false, fmt.Errorf("%w: %s is damaged, or a newer build wrote it", objstore.ErrUnavailable, key)
		}
		last, left = s, left || s.Action == Moved || s.Action == Incoming
	}
}

func (a Action) known() bool {
	return a == Copy || a == Pause || a == Resume || a == Moved || a == Incoming || a == Arrived
}

// errOvertaken means that another step has the number.
var errOvertaken = errors.New("the move was cancelled, its pause expired, or another 'tidewater bucket move' took over")

// write creates a step. It may be repeated after any error.
func write(ctx context.Context, store objstore.Store, s Step) error {
	s.Version = stepVersion
	body, err := json.Marshal(s)
	if err != nil {
		return err
	}
	taken, err := manifest.Create(ctx, store, stepKey(s.Number), body)
	if taken {
		return errOvertaken
	}
	return err
}

// constant reports whether a key never has other bytes than it had first. That holds for all
// buckets, except that a position delete file has the paths of its own (Plan.Verbatim).
func constant(key string) bool {
	switch path.Ext(key) {
	case ".segment", ".index", ".page", ".parquet":
		return true
	}
	return false
}

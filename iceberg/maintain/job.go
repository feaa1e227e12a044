package maintain

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// JobKind is a kind of table maintenance. A committer does most of them by itself; a Job does one
// at once.
type JobKind string

// The kinds of jobs. Each works on the topic's table and on its dead-letter table.
const (
	// JobOptimize starts to merge all small data files (optimize.go), and JobProgress reports how far
	// that is.
	JobOptimize JobKind = "optimize"
	JobProgress JobKind = "progress"
	// JobExpire removes old snapshots.
	JobExpire JobKind = "expire"
	// JobClean deletes files that no snapshot refers to.
	JobClean JobKind = "clean"
	// JobReplay moves some of the dead letters that fit to the topic's table (commit/replay.go). While
	// its report is Running, the caller repeats it with Continue. No committer does this by itself.
	JobReplay JobKind = "replay"
	// JobRebuild starts to build the table again from the log (commit/rebuild.go). Its dry run reports
	// how far that is. JobCancelRebuild ends it.
	JobRebuild       JobKind = "rebuild"
	JobCancelRebuild JobKind = "cancel-rebuild"
)

const (
	// OrphanAge is how old an unused file must be before JobClean deletes it, and OrphanAgeMin the
	// least that a job may ask for instead. A younger file may belong to a commit that is still on its
	// way, of this committer or of an engine.
	OrphanAge    = 24 * time.Hour
	OrphanAgeMin = time.Hour
	// UnusedFor is how long a file stays after JobClean first found it unused. A query that began
	// while a snapshot had the file has that long to end.
	UnusedFor = 30 * time.Minute
)

// ErrInvalidJob is wrapped by the errors of Job.Validate.
var ErrInvalidJob = errors.New("invalid maintenance job")

// Job is a request for maintenance. It travels as JSON: docs/formats/rpc.md.
type Job struct {
	Kind JobKind `json:"kind"`
	// DryRun reports what the job would do, and changes nothing.
	DryRun bool `json:"dry_run,omitempty"`
	// OlderThan is the least age of the snapshots that JobExpire removes, or of the files that JobClean
	// deletes. Nil: the table's own retention, or OrphanAge.
	OlderThan *time.Duration `json:"older_than_ns,omitempty"`
	// Keep is how many of a branch's newest snapshots JobExpire keeps whatever their age. 0: the
	// table's own retention. Limits that a branch sets itself override Keep and OlderThan.
	Keep int `json:"keep,omitempty"`
	// Now has JobClean delete files without waiting for UnusedFor. Running queries may fail.
	Now bool `json:"now,omitempty"`
	// Continue has JobReplay skip the letters that it has examined since the last job without it.
	Continue bool `json:"continue,omitempty"`
	// AcceptLosses has JobRebuild accept the losses that are known now.
	AcceptLosses bool `json:"accept_losses,omitempty"`
	// User is who asks for the job, if not an operator. Users share the broker's workers fairly.
	User string `json:"user,omitempty"`
}

// Validate returns an error that wraps ErrInvalidJob if the job is unknown or not safe.
func (j *Job) Validate() error {
	switch {
	case !slices.Contains([]JobKind{JobOptimize, JobProgress, JobExpire, JobClean, JobReplay, JobRebuild, JobCancelRebuild}, j.Kind):
		return fmt.Errorf("%w: unknown kind %q; want optimize, progress, expire, clean, replay, rebuild or cancel-rebuild", ErrInvalidJob, j.Kind)
	case j.Kind == JobReplay && j.DryRun:
		return fmt.Errorf("%w: a replay has no dry run", ErrInvalidJob)
	case j.Keep < 0 || j.OlderThan != nil && *j.OlderThan < 0:
		return fmt.Errorf("%w: the age and the number of snapshots to keep must not be negative", ErrInvalidJob)
	case j.Kind == JobClean && j.OlderThan != nil && *j.OlderThan < OrphanAgeMin:
		return fmt.Errorf("%w: files that are %s old may belong to a commit that is still running; use an age of 1h or more", ErrInvalidJob, *j.OlderThan)
	}
	return nil
}

// Report says what a job did, or would do in a dry run.
type Report struct {
	// Files were merged or deleted, and had Bytes.
	Files int64 `json:"files"`
	Bytes int64 `json:"bytes"`
	// Snapshots were removed, and so were Refs: tags and branches.
	Snapshots int64 `json:"snapshots"`
	Refs      int64 `json:"refs,omitempty"`
	// Disabled means that the job left a table alone, because it has gc.enabled=false.
	Disabled bool `json:"disabled,omitempty"`
	// External means that JobClean left the tables alone, because they are in an external catalog.
	External bool `json:"external,omitempty"`
	// Waiting files are unused, but not yet for UnusedFor.
	Waiting int64 `json:"waiting"`
	// More means that JobClean has stopped its search, because it had found so many unused files.
	More bool `json:"more,omitempty"`
	// Refused means that JobClean found unused files, but the bucket does not allow deletes.
	Refused bool `json:"refused,omitempty"`
	// Letters have got a row. Left is how many dead letters the table has when a replay has ended.
	Letters int64 `json:"letters,omitempty"`
	Left    int64 `json:"left,omitempty"`
	// Running is true until an optimization or a replay has ended.
	Running bool `json:"running"`
	// Rebuild is set by the jobs about a rebuild.
	Rebuild *Rebuild `json:"rebuild,omitempty"`
}

// Rebuild is the state of a table's rebuild.
type Rebuild struct {
	Running bool `json:"running"`
	// Done of Total offsets are in the new table.
	Done  int64 `json:"done"`
	Total int64 `json:"total"`
	// Losses says what the new table would lose, as far as no operator has accepted that. A rebuild
	// with losses does not start or switch. Accepted has those that this job has accepted.
	Losses   []string `json:"losses,omitempty"`
	Accepted []string `json:"accepted,omitempty"`
	// Failure says why the rebuild is stuck, or is empty.
	Failure string `json:"failure,omitempty"`
	// Replaced is the name that the last complete rebuild has given the old table, or empty.
	Replaced string `json:"replaced,omitempty"`
}

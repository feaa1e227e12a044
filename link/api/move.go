package api

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The verbs that move and compare topics. The first three begin work that outlasts the call.
// MoveStatus and VerifyStatus report on it.
const (
	Cutover      Verb = "cutover"
	Rollback     Verb = "rollback"
	Verify       Verb = "verify"
	MoveStatus   Verb = "move-status"
	VerifyStatus Verb = "verify-status"
)

// MoveFlags are the flags of Cutover. Rollback has only the time-out, and Request.AcceptGap.
type MoveFlags struct {
	TimeoutMs int64 `json:"timeout_ms"`
	QuietMs   int64 `json:"quiet_ms,omitempty"`
	NoBlock   bool  `json:"no_block,omitempty"`
	Force     bool  `json:"force,omitempty"`
}

// Verification is the state of a comparison.
type Verification struct {
	ID   uint64 `json:"id"`
	Done bool   `json:"done"`
	// Topics has the results when Done is set.
	Topics []Verified `json:"topics,omitempty"`
}

// Verified is the result for one topic.
type Verified struct {
	Topic string `json:"topic"`
	// Records counts the equal records, and Lag the offsets that were not copied yet.
	Records int64 `json:"records"`
	Lag     int64 `json:"lag"`
	// Deleted counts the offsets that the source has, and that are below the log start here.
	Deleted int64 `json:"deleted"`
	// Fault is the first difference, or why the comparison has failed; empty if the topic is equal.
	Fault string `json:"fault,omitempty"`
}

// BlockNotes returns a line for each topic that is blocked at a source, to print after the topic's
// deletion. It ignores errors, such as a missing right: the brokers log the same text.
func BlockNotes(ctx context.Context, to kmsg.Requestor) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	notes := map[string]string{}
	all, err := Call(ctx, to, Request{Verb: List})
	if err != nil {
		return notes
	}
	for _, l := range all.Links {
		if status, err := Call(ctx, to, Request{Verb: MoveStatus, Name: l.Name}); err == nil {
			for _, t := range status.Links[0].Topics {
				if t.BlockNote != "" {
					notes[t.Name] = t.BlockNote + "\n"
				}
			}
		}
	}
	return notes
}

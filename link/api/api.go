// Package api has the calls of `tidewater link` and of the console. A call is JSON inside Kafka's
// Envelope request, so it has the addresses and logins of all other commands. Any broker takes it.
package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Verb says what a call does.
type Verb string

// The verbs.
const (
	List     Verb = "list"
	Describe Verb = "describe"
	Create   Verb = "create"
	Alter    Verb = "alter"
	Pause    Verb = "pause"
	Resume   Verb = "resume"
	Delete   Verb = "delete"
)

// Request is a call.
type Request struct {
	// Verb must be the first field: its key tells a call about links from one about transforms.
	Verb Verb   `json:"link_verb"`
	Name string `json:"name,omitempty"`
	// Topics limits the call to some topics of the link.
	Topics []string `json:"topics,omitempty"`
	// DryRun checks a change and describes it, without making it.
	DryRun bool `json:"dry_run,omitempty"`

	// Spec is for Create and Alter. Alter also needs the Revision of the link that it replaces.
	Spec     *Spec  `json:"spec,omitempty"`
	Revision uint64 `json:"revision,omitempty"`
	// AcceptGap lets Resume skip the records that the source no longer has.
	AcceptGap bool      `json:"accept_gap,omitempty"`
	Move      MoveFlags `json:"move,omitzero"`
	// Verification is the id for VerifyStatus.
	Verification uint64 `json:"verification,omitempty"`
}

// Spec is what a user chooses for a link. cluster.Link explains the fields.
type Spec struct {
	Source         []string          `json:"source"`
	Keys           string            `json:"keys,omitempty"`
	Registry       string            `json:"source_registry,omitempty"`
	Topics         []string          `json:"topics,omitempty"`
	Prefixes       []string          `json:"topic_prefixes,omitempty"`
	Exclude        []string          `json:"exclude,omitempty"`
	Tiered         bool              `json:"tiered,omitempty"`
	Table          bool              `json:"table,omitempty"`
	Configs        map[string]string `json:"configs,omitempty"`
	ACLs           bool              `json:"acls,omitempty"`
	BytesPerSecond int64             `json:"bytes_per_second,omitempty"`
}

// Response is the answer to a call.
type Response struct {
	Error string `json:"error,omitempty"`
	// Denied says that the caller lacks a right, and Unknown that the change may have been made.
	Denied  bool `json:"denied,omitempty"`
	Unknown bool `json:"unknown,omitempty"`

	Links []Link `json:"links,omitempty"`
	// Plan has the lines that a dry run of Cutover or Rollback prints.
	Plan         []string      `json:"plan,omitempty"`
	Verification *Verification `json:"verification,omitempty"`
}

// Link describes a link.
type Link struct {
	Name          string `json:"name"`
	Revision      uint64 `json:"revision"`
	Spec          Spec   `json:"spec"`
	SourceCluster string `json:"source_cluster"`
	Paused        bool   `json:"paused"`
	// States counts the mirror topics by state.
	States map[string]int `json:"states"`
	// Notes are errors and warnings about the link as a whole.
	Notes []string `json:"notes,omitempty"`
	// Topics is empty in the answer to List.
	Topics []Topic `json:"topics,omitempty"`
}

// The states of a selected topic that has no mirror. cluster.MirrorState has the others.
const (
	New     = "new"
	Skipped = "skipped"
)

// Topic describes a topic of a link. A number is -1 if it is not known.
type Topic struct {
	Name       string `json:"name"`
	State      string `json:"state"`
	Step       string `json:"step,omitempty"` // of a cutover or a rollback
	Cause      string `json:"cause,omitempty"`
	Partitions int    `json:"partitions"`
	// Lag is how many offsets are left to copy. SecondsLeft estimates how long that takes.
	Lag         int64 `json:"lag"`
	SecondsLeft int64 `json:"seconds_left"`
	// Bytes is the size of one replica at the source. Only Create reports it.
	Bytes int64 `json:"bytes"`
	// BlockNote says how to lift the source's block by hand. Only MoveStatus reports it.
	BlockNote string `json:"block_note,omitempty"`
}

// Error is a broker's refusal of a call.
type Error struct {
	Text   string
	Denied bool // the caller lacks a right
}

func (e *Error) Error() string { return e.Text }

// ErrNotServed reports a cluster that runs no links.
var ErrNotServed = errors.New("this cluster runs no links: it is a read replica or a rehearsed restore; use the writable cluster")

// Call sends a request to a broker. The error is an *Error if the broker refuses the call. After
// another error, a change may have been made.
func Call(ctx context.Context, to kmsg.Requestor, r Request) (*Response, error) {
	req := kmsg.NewPtrEnvelopeRequest()
	req.RequestData, _ = json.Marshal(r) // it has no value that fails
	resp, err := req.RequestWith(ctx, to)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s link: %w", r.Verb, err)
	case resp.ErrorCode != 0:
		return nil, ErrNotServed
	}
	var answer Response
	switch err := json.Unmarshal(resp.ResponseData, &answer); {
	case err != nil:
		return nil, fmt.Errorf("decode the answer to %s: %w", r.Verb, err)
	case answer.Unknown:
		return nil, fmt.Errorf("%s: 'tidewater link describe %s' shows the present state", answer.Error, r.Name)
	case answer.Error != "":
		return nil, &Error{answer.Error, answer.Denied}
	}
	return &answer, nil
}

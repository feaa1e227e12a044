// Package api has the calls with which `tidewater transform` and the console control transforms,
// and their client. A call is a Request as JSON, in an Envelope request of the Kafka protocol
// (broker/kafka/58_envelope.go). Any broker of a writable cluster answers it.
package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/transform/guest"
)

// Verb says what a call does.
type Verb string

// The verbs.
const (
	List     Verb = "list"
	Describe Verb = "describe"
	Logs     Verb = "logs"
	Test     Verb = "test"
	Deploy   Verb = "deploy"
	Pause    Verb = "pause"
	Resume   Verb = "resume"
	Delete   Verb = "delete"
)

// Request is a call. A broker refuses fields that it does not know.
type Request struct {
	Verb Verb   `json:"verb"`
	Name string `json:"name,omitempty"` // of the transform; empty for List and Test
	// From is a position; see ParseStart. A Resume moves the transform there. A Deploy does so only
	// if the transform or its input is new, or one of its topics is gone. The default is the end.
	From string `json:"from,omitempty"`
	// Deployment is for Deploy and Test. Count is on how many of the input's newest records a Test
	// runs it.
	Deployment *Deployment `json:"deployment,omitempty"`
	Count      int         `json:"count,omitempty"`
}

// Deployment is a version of a transform. It replaces the previous one completely.
type Deployment struct {
	// Code is a WebAssembly module or a JavaScript file, as Pack returns it.
	Code    []byte   `json:"code"`
	Input   string   `json:"input"`
	Outputs []string `json:"outputs"` // the first is the default
	// DeadLetter gets the records that make the code fail. If it is empty, they stop the transform.
	DeadLetter  string            `json:"dead_letter,omitempty"`
	Env         map[string]string `json:"env,omitempty"`
	MemoryBytes int64             `json:"memory_bytes,omitempty"` // 0 is the default
	// User has the rights and quotas of the transform. Empty is the caller, and only administrators
	// may name another.
	User string `json:"user,omitempty"`
	// AllowUntiered accepts topics that a restore would not bring back.
	AllowUntiered bool `json:"allow_untiered,omitempty"`
}

// Response is the answer to a call.
type Response struct {
	Error string `json:"error,omitempty"`
	// Denied says that the error is the lack of a right.
	Denied bool `json:"denied,omitempty"`
	// Transforms has all that the caller may see for List, and else the one that the call names.
	Transforms []Transform   `json:"transforms,omitempty"`
	Lines      []Line        `json:"lines,omitempty"`
	Tried      []TrialResult `json:"tried,omitempty"`
	// Note tells the caller about a part of the call that had no effect.
	Note string `json:"note,omitempty"`
	// Created are the topics that a Deploy has created.
	Created []string `json:"created,omitempty"`
}

// The states of a transform.
const (
	Running = "running"
	Paused  = "paused"
	Stopped = "stopped"
)

// Transform describes a transform.
type Transform struct {
	Name  string `json:"name"`
	State string `json:"state"`
	// Cause says why it has stopped, and what to do. Detail is what its code or a topic said about
	// a record; only readers of the input get it.
	Cause  string `json:"cause,omitempty"`
	Detail string `json:"detail,omitempty"`

	Version     int32     `json:"version"`
	Deployed    time.Time `json:"deployed"`
	User        string    `json:"user"`
	Language    string    `json:"language"`
	SHA256      string    `json:"sha256"` // of the code
	MemoryBytes int64     `json:"memory_bytes"`
	Input       string    `json:"input"`
	Outputs     []string  `json:"outputs"`
	DeadLetter  string    `json:"dead_letter,omitempty"`

	// Only Describe returns the rest. Env and Script, the source of a JavaScript transform, may
	// have secrets. Only its user and administrators get them.
	Env       map[string]string `json:"env,omitempty"`
	Script    string            `json:"script,omitempty"`
	Positions []Position        `json:"positions,omitempty"`
	Counts    Counts            `json:"counts,omitzero"`
	// Retrying has the errors that keep partitions from going on at the moment.
	Retrying []string `json:"retrying,omitempty"`
}

// Position says how far a transform is in a partition of its input. A number is -1 if it is not
// known.
type Position struct {
	Partition int32 `json:"partition"`
	Next      int64 `json:"next"` // the offset that the transform reads next
	End       int64 `json:"end"`  // the high watermark
}

// Lag returns how many offsets are left to read, 0 if that is not known.
func (p Position) Lag() int64 {
	if p.Next < 0 {
		return 0
	}
	return max(p.End-p.Next, 0)
}

// Counts are records in committed transactions, since the brokers started.
type Counts struct {
	Read        int64 `json:"read"`
	Written     int64 `json:"written"`
	DeadLetters int64 `json:"dead_letters"`
}

// Line is a line that a transform's code has printed.
type Line struct {
	Time   time.Time `json:"time"`
	Broker int32     `json:"broker"`
	Stderr bool      `json:"stderr,omitempty"`
	Text   string    `json:"text"`
}

// TrialResult is what code has made of a record in a test.
type TrialResult struct {
	Input   Record   `json:"input"`
	Outputs []Record `json:"outputs,omitempty"`
	Omitted int      `json:"omitted,omitempty"` // further outputs, which did not fit into the answer
	Printed []string `json:"printed,omitempty"`
	Failure string   `json:"failure,omitempty"` // why the code has failed on the record
}

// Record is a record in a test. An output has the place of its input.
type Record struct {
	Topic       string         `json:"topic"`
	Partition   int32          `json:"partition"`
	Offset      int64          `json:"offset"`
	TimestampMs int64          `json:"timestamp_ms"`
	Key         []byte         `json:"key"`
	Value       []byte         `json:"value"`
	Headers     []guest.Header `json:"headers,omitempty"`
}

// Error is a broker's refusal of a call.
type Error struct {
	Text   string
	Denied bool // the caller lacks a right
}

func (e *Error) Error() string { return e.Text }

// ErrNotServed reports a cluster that runs no transforms.
var ErrNotServed = errors.New("this cluster runs no transforms: it is a read replica or a rehearsed restore; use the writable cluster")

// Call sends a request to a broker. The error is an *Error if the broker refuses the call. After
// another error, a change may have been made.
func Call(ctx context.Context, to kmsg.Requestor, r Request) (*Response, error) {
	req := kmsg.NewPtrEnvelopeRequest()
	var err error
	if req.RequestData, err = json.Marshal(r); err != nil {
		return nil, err
	}
	resp, err := req.RequestWith(ctx, to)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s transform: %w", r.Verb, err)
	case resp.ErrorCode != 0:
		return nil, ErrNotServed
	}
	var answer Response
	if err := json.Unmarshal(resp.ResponseData, &answer); err != nil {
		return nil, fmt.Errorf("decode the answer to %s: %w", r.Verb, err)
	}
	if answer.Error != "" {
		return nil, &Error{answer.Error, answer.Denied}
	}
	return &answer, nil
}

package restore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// The handover: a promote stops the writes of a running cluster before it restores from the bucket.
// The two sides meet in the bucket only.
//
//	read replica                    bucket                      each broker of the source
//	  ├─ step n: stop ───────────────►│◄──────────────────────── reads the next step, once a second
//	  │                               │                          refuses new records, uploads the rest
//	  │  waits for Missing == nil ◄───│◄──────────────────────── answer to step n
//	  ├─ step n+1: promote ──────────►│  or  ◄────────────────── step n+1: resume (timeout, operator)
//	  └─ restore, which fences
//
// A step is created only if its number is free. So of "promote" and "resume" exactly one follows a
// stop, and a source never acks again behind a promote that relies on its answers. No step follows
// "promote".

// Action is what a Step does.
type Action string

// The actions of a handover. A cluster without steps accepts records, as after Resume.
const (
	Stop    Action = "stop"
	Resume  Action = "resume"
	Promote Action = "promote"
)

// Step is one decision of a handover.
type Step struct {
	Number uint64 `json:"-"` // from 1; 0 is the state before the first step
	Action Action `json:"action"`
	// Writer is unique to the process that wrote the step.
	Writer string `json:"writer"`
	// ExpiresMs, of a Stop, is after how long the source resumes by itself.
	ExpiresMs int64 `json:"expires_ms,omitempty"`
	// Complete, of a Promote, says that the bucket has all that the source acked.
	Complete bool `json:"complete,omitempty"`
}

// Stopped reports whether the source must refuse records after this step.
func (s Step) Stopped() bool { return s.Action == Stop || s.Action == Promote }

// Answer is the state of one broker that has stopped its writes.
type Answer struct {
	Node int32 `json:"node"`
	// Up are the other brokers that answer its heartbeats. They may still ack.
	Up []int32 `json:"up"`
	// Metadata says that it leads the controller, and has saved the metadata since the stop.
	Metadata bool `json:"metadata"`
	// Changed is an Index of the controller's log, at or above every change of topics, users and ACLs
	// that this broker has confirmed or will confirm. Saved is the Index up to which it has saved the
	// metadata.
	Changed    record.Index      `json:"changed,omitempty"`
	Saved      record.Index      `json:"saved,omitempty"`
	Partitions []AnswerPartition `json:"partitions"`
}

// AnswerPartition is a replica of a tiered partition.
type AnswerPartition struct {
	Topic     string `json:"topic"`
	TopicID   string `json:"topic_id"`
	Partition int32  `json:"partition"`
	// Acked is above every offset that this broker has acked or will ack.
	Acked record.Offset `json:"acked"`
	// Stored is how far the bucket holds the log, exclusive. It is -1 unless a majority has confirmed
	// since the stop that this broker leads.
	Stored record.Offset `json:"stored"`
}

// Handover reads and writes the steps and answers of one incarnation.
type Handover struct {
	Store  objstore.Store
	Layout manifest.Layout
}

func (h Handover) stepKey(n uint64) string {
	return fmt.Sprintf("%shandover/%016d", h.Layout.Prefix(), n)
}

func (h Handover) answersPrefix(stop uint64) string {
	return fmt.Sprintf("%shandover-answers/%016d/", h.Layout.Prefix(), stop)
}

// Newest returns the newest step. It begins after known, so it needs one request if nothing is new.
// With an error it returns the newest step that it could read.
func (h Handover) Newest(ctx context.Context, known Step) (Step, error) {
	for known.Action != Promote {
		next := Step{Number: known.Number + 1}
		key := h.stepKey(next.Number)
		err := getJSON(ctx, h.Store, key, &next)
		if errors.Is(err, objstore.ErrNotFound) {
			break
		}
		if err == nil && !slices.Contains([]Action{Stop, Resume, Promote}, next.Action) {
			err = fmt.Errorf("read %s: %w: unknown action %q", key, manifest.ErrCorrupt, next.Action)
		}
		if err != nil {
			return known, err
		}
		known = next
	}
	return known, nil
}

// Follow writes next as the step after last, and returns the step that has this number. That is
// another one than next if another process came first.
func (h Handover) Follow(ctx context.Context, last, next Step) (Step, error) {
	next.Number = last.Number + 1
	key := h.stepKey(next.Number)
	taken, err := manifest.Create(ctx, h.Store, key, encodeJSON(next))
	if err != nil {
		return last, fmt.Errorf("write %s: %w", key, err)
	}
	if !taken {
		return next, nil
	}
	other := Step{Number: next.Number}
	if err := getJSON(ctx, h.Store, key, &other); err != nil {
		return last, err
	}
	return other, nil
}

// Answer replaces a broker's answer to a stop.
func (h Handover) Answer(ctx context.Context, stop Step, a *Answer) error {
	return h.Store.Put(ctx, h.answersPrefix(stop.Number)+strconv.Itoa(int(a.Node)), encodeJSON(a))
}

// Answers returns the answers to a stop, of up to 1000 brokers.
func (h Handover) Answers(ctx context.Context, stop Step) ([]Answer, error) {
	page, err := h.Store.List(ctx, h.answersPrefix(stop.Number), "", 0)
	if err != nil {
		return nil, fmt.Errorf("list the answers of the source: %w", err)
	}
	answers := make([]Answer, len(page.Objects))
	for i, o := range page.Objects {
		if err := getJSON(ctx, h.Store, o.Key, &answers[i]); err != nil {
			return nil, err
		}
	}
	return answers, nil
}

// Missing says, a line each, why the answers do not prove that the bucket has all acked records. It
// returns nil if they do. topics are those of the newest metadata, read after the answers.
func Missing(answers []Answer, topics []Topic) []string {
	if len(answers) == 0 {
		return []string{"no broker of the source has answered"}
	}
	var lines []string
	silent, saved := map[int32]bool{}, false
	// Brokers stop one by one, so one may have confirmed a change after the metadata was saved.
	changed := slices.MaxFunc(answers, func(a, b Answer) int { return cmp.Compare(a.Changed, b.Changed) }).Changed
	for _, a := range answers {
		saved = saved || a.Metadata && a.Saved >= changed
		for _, node := range a.Up {
			silent[node] = true
		}
	}
	for _, a := range answers {
		delete(silent, a.Node)
	}
	for _, node := range slices.Sorted(maps.Keys(silent)) {
		lines = append(lines, fmt.Sprintf("broker %d runs and has not stopped its writes", node))
	}
	if !saved {
		lines = append(lines, "the newest topics, users and ACLs may not be in the bucket")
	}
	return append(lines, missingRecords(answers, topics)...)
}

// missingRecords is the part of Missing about partitions.
func missingRecords(answers []Answer, topics []Topic) (lines []string) {
	// Leadership may have moved while the brokers stopped one by one. So the highest offset that any
	// of them acked counts, and the highest that any leader has stored.
	logs := map[string]AnswerPartition{}
	name := func(topicID string, partition int32) string { return fmt.Sprint(topicID, "/", partition) }
	for _, a := range answers {
		for _, p := range a.Partitions {
			if other, ok := logs[name(p.TopicID, p.Partition)]; ok {
				p.Acked, p.Stored = max(p.Acked, other.Acked), max(p.Stored, other.Stored)
			}
			logs[name(p.TopicID, p.Partition)] = p
		}
	}
	for _, t := range topics {
		for n := range t.Partitions {
			switch p, ok := logs[name(t.ID.String(), n)]; {
			case t.NotCopied:
			case !ok || p.Stored < 0:
				lines = append(lines, fmt.Sprintf("%s-%d: no leader has answered", t.Name, n))
			case p.Stored < p.Acked:
				lines = append(lines, fmt.Sprintf("%s-%d: offsets %d to %d are not in the bucket", t.Name, n, p.Stored, p.Acked-1))
			}
			delete(logs, name(t.ID.String(), n))
		}
	}
	// A restore leaves out the partitions that the metadata lacks.
	for _, key := range slices.Sorted(maps.Keys(logs)) {
		if p := logs[key]; p.Acked > 0 {
			lines = append(lines, fmt.Sprintf("%s-%d: the metadata in the bucket lacks this partition", p.Topic, p.Partition))
		}
	}
	return lines
}

// jsonVersion is the version of steps, answers and forks. A reader refuses another one.
const jsonVersion = 1

// encodeJSON encodes a struct of this package, which cannot fail, and adds the version.
func encodeJSON(v any) []byte {
	text, _ := json.Marshal(v)
	return fmt.Appendf(nil, `{"version":%d,%s`, jsonVersion, text[1:])
}

func getJSON(ctx context.Context, store objstore.Store, key string, into any) error {
	text, err := store.Get(ctx, key, 0, -1)
	if err != nil {
		return fmt.Errorf("read %s: %w", key, err)
	}
	var head struct{ Version int }
	if err = json.Unmarshal(text, &head); err == nil && head.Version != jsonVersion {
		return fmt.Errorf("%s has version %d, this build reads %d: use a newer build", key, head.Version, jsonVersion)
	}
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w: %w", key, manifest.ErrCorrupt, err)
	}
	return nil
}

package tables

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/iceberg/commit"
	"tidewater/internal/loop"
	"tidewater/internal/phrase"
	"tidewater/internal/record"
)

// A table commits when a reader loads it. The load may arrive at any broker:
//
//	catalog, console ─► catchUp ─► the broker that writes the table ─► commit.Loop.Freshen
//
// The reader gets all records or an error. It gets the table as it is in two cases: only an
// operator can bring the table up to date, or the topic has
// tidewater.iceberg.allow.incomplete=true.

const (
	// writerPause is the pause before a table's writer is looked up again.
	writerPause = 100 * time.Millisecond
	// answerTime is how much earlier than its caller a writer gives up, so that its reason arrives.
	answerTime = 200 * time.Millisecond
	// incompleteWait is how long a load waits if its topic allows an incomplete table.
	incompleteWait = 5 * time.Second
	// callsMax bounds the calls to writers, and the calls of writers to leaders. With those for tasks,
	// they leave a third of a connection's calls to transactions and the controller.
	callsMax = peer.CallsMaxDefault / 4
)

// stallReason says why waiting does not bring a table up to date. The zero value is a table that
// is.
type stallReason struct {
	Kind  stallKind `json:"kind,omitempty"`
	Cause string    `json:"cause,omitempty"`
}

type stallKind string

const (
	stallStopped stallKind = "stopped"
	stallFailing stallKind = "failing"
	stallHeld    stallKind = "held"
	// stallAllowed is any other failure, on a topic with tidewater.iceberg.allow.incomplete=true.
	stallAllowed stallKind = "allowed"
)

// catchUpResult is the state in which a reader finds a table.
type catchUpResult struct {
	stallReason
	// offsets is the table's property with all records. Only the broker that writes the table sets it.
	offsets string
}

func stalled(kind stallKind, cause string) catchUpResult {
	return catchUpResult{stallReason: stallReason{kind, phrase.Message(cause)}}
}

// catchUpRequest is the message of rpc.CatchUp, whose answer is a stall.
type catchUpRequest struct {
	Topic [16]byte `json:"topic"`
	commit.Demand
}

// Freshen brings a topic's table and its dead letters up to date for a user who is about to read
// them. It returns an error if a working table has not caught up when ctx ends. It checks no ACL.
func (t *Tables) Freshen(ctx context.Context, topic *cluster.Topic, user string) error {
	_, err := t.freshen(ctx, topic, commit.Demand{User: user, AgeMax: t.cfg.Settings(topic).Iceberg.LoadLag})
	return err
}

// freshen is Freshen for any demand. It returns catchUpResult.offsets.
func (t *Tables) freshen(ctx context.Context, topic *cluster.Topic, d commit.Demand) (offsets string, _ error) {
	allowed := t.cfg.Settings(topic).Iceberg.AllowIncomplete
	if allowed {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, partOfTime(ctx, incompleteWait))
		defer cancel()
	}
	s, err := t.catchUp(ctx, topic.ID, d)
	switch {
	case err == nil:
	case allowed:
		s.stallReason = stallReason{Kind: stallAllowed}
	default:
		t.loads.failed.Add(1)
		return "", fmt.Errorf("%w. If this lasts, see 'tidewater cluster status'", err)
	}
	t.loads.note(time.Now(), topic, s.stallReason)
	return s.offsets, nil
}

// catchUp has a topic's table committed, by whichever broker writes it. It retries until ctx ends.
func (t *Tables) catchUp(ctx context.Context, id record.TopicID, d commit.Demand) (catchUpResult, error) {
	var cause error
	for {
		topic := t.cfg.View().Topic(id)
		if topic == nil || !t.cfg.Settings(topic).Iceberg.On() {
			return catchUpResult{}, nil
		}
		s, err := t.catchUpHere(ctx, id, d)
		if writer := t.writer(topic); errors.Is(err, errNoWriter) && writer >= 0 && writer != t.cfg.Node {
			s.stallReason, err = t.catchUpAt(ctx, writer, topic, d)
		}
		if err == nil {
			return s, nil
		}
		if !errors.Is(cause, context.DeadlineExceeded) { // an attempt that has used up the time says most
			cause = err
		}
		if loop.Sleep(ctx, writerPause) != nil {
			return catchUpResult{}, cause
		}
	}
}

var errNoWriter = errors.New("no broker writes the table at this moment, because its partitions have no leaders, or these have just changed")

func (t *Tables) catchUpHere(ctx context.Context, id record.TopicID, d commit.Demand) (catchUpResult, error) {
	t.mu.Lock()
	running, fault := t.topics[id], t.unstarted[id].Cause
	t.mu.Unlock()
	switch {
	case t.cfg.Fenced():
		return stalled(stallStopped, errFenced.Error()), nil
	case running == nil && fault != "":
		return stalled(stallStopped, fault), nil
	case running == nil:
		return catchUpResult{}, errNoWriter
	}
	if topic := t.cfg.View().Topic(id); topic != nil && !d.Changed {
		end, err := t.goals.await(ctx, d.User, len(topic.Partitions))
		if err != nil {
			return catchUpResult{}, err
		}
		defer end()
	}
	t.cfg.Workers.Expect() // it starts while the newest records are uploaded
	switch err := running.loop.Freshen(ctx, d); {
	case errors.Is(err, commit.ErrStopped):
		return stalled(stallStopped, err.Error()), nil
	case errors.Is(err, commit.ErrFailing):
		return stalled(stallFailing, err.Error()), nil
	case errors.Is(err, commit.ErrHeld):
		return stalled(stallHeld, err.Error()), nil
	case err != nil:
		return catchUpResult{}, err
	}
	status, _ := running.loop.Status() // the offsets hold, whatever the last round's error was
	return catchUpResult{offsets: status.Offsets.String()}, nil
}

func (t *Tables) catchUpAt(ctx context.Context, writer int32, topic *cluster.Topic, d commit.Demand) (s stallReason, err error) {
	if t.cfg.Network == nil {
		return s, errNoWriter
	}
	end, err := awaitCall(ctx, t.writerCalls, d.User)
	if err != nil {
		return s, err
	}
	defer end()
	if s, err = rpc.AskJSON[stallReason](ctx, &rpc.CatchUp, t.cfg.Network, writer, catchUpRequest{topic.ID, d}); err != nil {
		return s, fmt.Errorf("broker %d, which writes the table: %w", writer, err)
	}
	return s, nil
}

// answerCatchUp answers rpc.CatchUp. It asks no other writer, so a request cannot go in circles.
func (t *Tables) answerCatchUp(ctx context.Context, r catchUpRequest) (stallReason, error) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-answerTime))
		defer cancel()
	}
	result, err := t.catchUpHere(ctx, r.Topic, r.Demand)
	return result.stallReason, err
}

package tables

import (
	"context"
	"encoding/json"
	"fmt"

	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/catalog"
	"tidewater/iceberg/commit"
)

// An operator may send a request about a table to any broker. That broker carries it out if it
// writes the table, and otherwise passes it to the writer. The writer never passes it on, so a
// request cannot go in circles while the writer changes.

// Resolve carries out an operator's choice for a table that stopped.
func (t *Tables) Resolve(ctx context.Context, ident catalog.Ident, choice commit.Choice) error {
	if loop := t.loopOf(ident); loop != nil {
		return loop.Resolve(ctx, choice)
	}
	writer, err := t.otherWriter(ident)
	if err != nil {
		return err
	}
	_, err = rpc.Resolve.Ask(ctx, t.cfg.Network, writer, append(namesOf(ident), string(choice)))
	return err
}

// AnswerResolve answers rpc.Resolve.
func (t *Tables) AnswerResolve(ctx context.Context, _ int32, names []string) (rpc.None, error) {
	loop, choice, err := t.addressee(names)
	if err != nil {
		return rpc.None{}, err
	}
	return rpc.None{}, loop.Resolve(ctx, commit.Choice(choice))
}

// Maintain does a maintenance job on a table and on its dead-letter table.
func (t *Tables) Maintain(ctx context.Context, ident catalog.Ident, job commit.Job) (report commit.Report, err error) {
	if err := job.Validate(); err != nil {
		return report, err
	}
	if loop := t.loopOf(ident); loop != nil {
		return loop.Maintain(ctx, job)
	}
	writer, err := t.otherWriter(ident)
	if err != nil {
		return report, err
	}
	request, err := json.Marshal(job)
	if err != nil {
		return report, err
	}
	answer, err := rpc.Maintain.Ask(ctx, t.cfg.Network, writer, append(namesOf(ident), string(request)))
	if err != nil {
		return report, fmt.Errorf("ask broker %d, which writes table %s: %w", writer, ident, err)
	}
	err = json.Unmarshal(answer, &report)
	return report, err
}

// AnswerMaintain answers rpc.Maintain.
func (t *Tables) AnswerMaintain(ctx context.Context, _ int32, names []string) ([]byte, error) {
	loop, request, err := t.addressee(names)
	if err != nil {
		return nil, err
	}
	var job commit.Job
	if err := json.Unmarshal([]byte(request), &job); err != nil {
		return nil, fmt.Errorf("%w: %w", rpc.ErrMessage, err)
	}
	report, err := loop.Maintain(ctx, job)
	if err != nil {
		return nil, err
	}
	return json.Marshal(report)
}

// otherWriter returns the broker that writes a table for which this broker has no committer.
func (t *Tables) otherWriter(ident catalog.Ident) (int32, error) {
	topic, writer := t.topicOf(ident)
	switch {
	case topic == nil:
		return 0, fmt.Errorf("%w: no topic has the table %s (see 'tidewater table list'; for dead letters, name the topic's table)",
			cluster.ErrUnknownTopic, ident)
	case writer == cluster.NoLeader || writer == t.cfg.Node:
		return 0, fmt.Errorf("%w: no broker writes table %s at this moment; try again", cluster.ErrNotReady, ident)
	}
	return writer, nil
}

// addressee splits a call into the committer of the table that it names, and its last element.
func (t *Tables) addressee(names []string) (loop *commit.Loop, last string, err error) {
	if len(names) < 2 {
		return nil, "", rpc.ErrMessage
	}
	ident := identOf(names[:len(names)-1])
	if loop = t.loopOf(ident); loop == nil {
		return nil, "", fmt.Errorf("%w: broker %d no longer writes table %s; try again", cluster.ErrNotReady, t.cfg.Node, ident)
	}
	return loop, names[len(names)-1], nil
}

package tables

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/catalog"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
)

// An operator may send a request about a table to any broker. That broker carries it out if it
// writes the table, and otherwise passes it to the writer. The writer never passes it on, so a
// request cannot go in circles while the writer changes.

// Resolve carries out an operator's choice for a table that stopped.
func (t *Tables) Resolve(ctx context.Context, ident catalog.Ident, choice snapshot.Resolution) error {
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

// answerResolve answers rpc.Resolve.
func (t *Tables) answerResolve(ctx context.Context, _ int32, names []string) (rpc.None, error) {
	loop, choice, err := t.addressee(names)
	if err != nil {
		return rpc.None{}, err
	}
	return rpc.None{}, loop.Resolve(ctx, snapshot.Resolution(choice))
}

// Maintain does a maintenance job on a table and on its dead-letter table.
func (t *Tables) Maintain(ctx context.Context, ident catalog.Ident, job maintain.Job) (report maintain.Report, err error) {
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
	end, err := awaitCall(ctx, t.writerCalls, job.User)
	if err != nil {
		return report, err
	}
	defer end()
	answer, err := rpc.Maintain.Ask(ctx, t.cfg.Network, writer, append(namesOf(ident), string(request)))
	if err != nil {
		return report, fmt.Errorf("ask broker %d, which writes table %s: %w", writer, ident, err)
	}
	err = json.Unmarshal(answer, &report)
	return report, err
}

// answerMaintain answers rpc.Maintain.
func (t *Tables) answerMaintain(ctx context.Context, _ int32, names []string) ([]byte, error) {
	loop, request, err := t.addressee(names)
	if err != nil {
		return nil, err
	}
	var job maintain.Job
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
	topic := t.topicOf(ident)
	if topic == nil {
		return 0, fmt.Errorf("%w: no topic has the table %s (see 'tidewater table list'; for dead letters, name the topic's table)",
			cluster.ErrUnknownTopic, ident)
	}
	writer := t.writer(topic)
	if writer == cluster.NoLeader || writer == t.cfg.Node {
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

// topicOf returns the topic whose rows a table has, or nil.
func (t *Tables) topicOf(ident catalog.Ident) *cluster.Topic {
	if topic := t.cfg.View().TopicByName(t.topicNamed(ident)); topic != nil && t.tableOf(topic).String() == ident.String() {
		return topic
	}
	return nil
}

// tableOf returns the name of a topic's table.
func (t *Tables) tableOf(topic *cluster.Topic) catalog.Ident {
	return Ident(topic.Name, t.cfg.Settings(topic).Iceberg.Namespace)
}

// loopOf returns the committer of a table that is written here, and nil for other tables.
func (t *Tables) loopOf(ident catalog.Ident) *commit.Loop {
	for _, one := range t.all() {
		if one.ident.Name == ident.Name && slices.Equal(one.ident.Namespace, ident.Namespace) {
			return one.loop
		}
	}
	return nil
}

// namesOf returns the names of a table's namespace, then its own. identOf is the reverse.
func namesOf(ident catalog.Ident) []string { return append(slices.Clone(ident.Namespace), ident.Name) }

func identOf(names []string) catalog.Ident {
	last := len(names) - 1
	return catalog.Ident{Namespace: names[:last], Name: names[last]}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/loop"
	"tidewater/transform/api"
)

const (
	transformName, transformedTopic = "stamp", "transformed"
	// stampScript never makes the same output twice, so only transactions can keep it exactly once.
	stampScript = `function transform(record) {
		return {key: record.partition + ":" + record.offset, value: record.value, headers: {random: String(Math.random())}}
	}`
	// transformChangeEvery is the pause between an operator's changes of the transform.
	transformChangeEvery = 7 * time.Second
)

// A transform copies the lists to a topic with a table, while an operator deploys, pauses and
// resumes it. Its input has aborted and hanging transactions.

// callTransform sends a call. The transform's first deploy starts it at the first offset.
func (w *appends) callTransform(ctx context.Context, verb api.Verb, from string) (*api.Transform, error) {
	ctx, stop := context.WithTimeout(ctx, hangingMax/2)
	defer stop()
	k, err := w.client(kgo.RequestTimeoutOverhead(hangingMax / 2))
	if err != nil {
		return nil, err
	}
	defer k.Close()
	r := api.Request{Verb: verb, Name: transformName, From: from}
	if verb == api.Deploy {
		r.Deployment = &api.Deployment{Input: listsTopic, Outputs: []string{transformedTopic}}
		if r.Deployment.Code, err = api.Pack([]byte(stampScript)); err != nil {
			return nil, err
		}
	}
	resp, err := api.Call(ctx, k, r)
	if err != nil {
		return nil, err
	}
	return &resp.Transforms[0], nil
}

func (w *appends) createTransform(ctx context.Context, replicas int16) error {
	if err := w.topic(ctx, transformedTopic, listsPartitions, replicas, tiered); err != nil {
		return err
	}
	_, err := w.callTransform(ctx, api.Deploy, "earliest")
	return err
}

// changeTransform changes the transform again and again. A deploy or a resume would hide that it
// has stopped, so each change looks at it first.
func (w *appends) changeTransform(ctx context.Context) error {
	verbs := []api.Verb{api.Deploy, api.Resume, api.Pause, api.Resume, api.Resume}
	for i := 0; ; i++ {
		if loop.Sleep(ctx, transformChangeEvery) != nil {
			return nil
		}
		t, err := w.callTransform(ctx, api.Describe, "")
		if err == nil && t.State == api.Stopped {
			w.report(stuck, "the transform has stopped: %s: %s", t.Cause, t.Detail)
		}
		if err == nil {
			_, err = w.callTransform(ctx, verbs[i%len(verbs)], "")
		}
		if err != nil && ctx.Err() == nil {
			w.told(err)
		}
	}
}

// finishTransform waits until the transform has read the lists, and compares its output with them.
func (w *appends) finishTransform(ctx context.Context, logs [][]entry) string {
	behind := func(p api.Position) bool { return p.Next < 0 || p.Next != p.End }
	for {
		t, err := w.callTransform(ctx, api.Describe, "")
		if err == nil && t.State == api.Paused {
			_, err = w.callTransform(ctx, api.Resume, "")
		} else if err == nil && len(t.Positions) > 0 && !slices.ContainsFunc(t.Positions, behind) {
			break
		}
		if err == nil && t.State == api.Stopped || ctx.Err() != nil {
			w.report(stuck, "the transform does not reach the end of its input: %+v: %v", t, errors.Join(err, ctx.Err()))
			return "The transform did not finish."
		}
		time.Sleep(200 * time.Millisecond)
	}
	outputs, ok := w.end(ctx, transformedTopic)
	if !ok {
		return "The transform's output cannot be read to its end."
	}
	records := 0
	for p, log := range logs {
		records += len(outputs[p])
		w.copied(transformedTopic, p, log, outputs[p])
	}
	return fmt.Sprintf("A transform wrote %d records. %s", records, w.verify(ctx, w.cluster, transformedTopic))
}

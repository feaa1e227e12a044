package transform

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/record"
	"tidewater/security/auth"
	"tidewater/transform/api"
	"tidewater/transform/guest"
)

const (
	// reportTimeout limits the wait for other brokers and for a coordinator. A description rather
	// has gaps than waits.
	reportTimeout = 2 * time.Second
	// retryingMax limits the errors in a broker's report.
	retryingMax = 3
	// scriptBytesMax limits the source in a description.
	scriptBytesMax = 256 << 10
)

// report is what one broker knows of a transform.
type report struct {
	Input    record.TopicID `json:"input"` // whose readers may see the lines
	Lines    []api.Line     `json:"lines,omitempty"`
	Counts   api.Counts     `json:"counts"`
	Retrying []string       `json:"retrying,omitempty"`
}

func (s *Service) ownReport(name string) (r report) {
	s.mu.Lock()
	h, running := s.histories[name], s.runners[name]
	s.mu.Unlock()
	if h != nil {
		r.Input, r.Lines, r.Counts = h.input.ID, h.tail(s.cfg.Node), h.counts()
	}
	if running != nil {
		r.Retrying = running.progress(time.Now()).retrying
	}
	return r
}

// reports returns the reports of all brokers that answer in time.
func (s *Service) reports(ctx context.Context, t *cluster.Transform) []report {
	all := []report{s.ownReport(t.Name)}
	if s.cfg.Network != nil {
		ctx, cancel := context.WithTimeout(ctx, reportTimeout)
		defer cancel()
		request, _ := json.Marshal(t.Name) // a string does not fail
		for reply := range rpc.TransformReport.AskAll(ctx, s.cfg.Network, s.cfg.Others(), request) {
			var r report
			if reply.Err == nil && json.Unmarshal(reply.Answer, &r) == nil {
				all = append(all, r)
			}
		}
	}
	return slices.DeleteFunc(all, func(r report) bool { return r.Input != t.Input.ID })
}

func (c *caller) describe(ctx context.Context) error {
	t, err := c.find(ctx)
	if err != nil {
		return err
	}
	out := c.summary(t)
	for _, r := range c.s.reports(ctx, t) {
		out.Counts = api.Counts{Read: out.Counts.Read + r.Counts.Read, Written: out.Counts.Written + r.Counts.Written,
			DeadLetters: out.Counts.DeadLetters + r.Counts.DeadLetters}
		out.Retrying = append(out.Retrying, r.Retrying...)
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	if input := c.s.cfg.Controller.View().Topic(t.Input.ID); input != nil {
		out.Positions = c.describePositions(ctx, t, input)
	}
	if z := c.s.cfg.Authorizer; z == nil || z.Administers(&c.who) || c.who.Principal == t.User.Principal && z.MayDeploy(&c.who, t.Name) {
		out.Env = t.Env
		if t.Language == string(guest.JavaScript) {
			c.s.sources.Do(ctx, c.fairClient(), func() {
				if code, _ := c.loadCode(ctx, t); len(code) <= scriptBytesMax {
					out.Script = string(code)
				}
			})
		}
	}
	c.resp.Transforms = []api.Transform{out}
	return nil
}

func (c *caller) describePositions(ctx context.Context, t *cluster.Transform, input *cluster.Topic) []api.Position {
	if !c.s.allows(&c.who, auth.Describe, input.Name) {
		return nil
	}
	at, err := c.allPositions(ctx, t, len(input.Partitions), false)
	ids := make([]record.PartitionID, len(input.Partitions))
	for p := range ids {
		ids[p] = record.PartitionID{Topic: input.ID, Partition: int32(p)}
	}
	all := make([]api.Position, len(ids))
	for p, end := range c.s.cfg.Ends(ctx, ids) {
		if all[p] = (api.Position{Partition: int32(p), Next: -1, End: int64(end)}); err == nil {
			all[p].Next = int64(at[p].next)
		}
	}
	return all
}

func (c *caller) logs(ctx context.Context) error {
	t, err := c.find(ctx)
	if err != nil {
		return err
	}
	if !c.s.allows(&c.who, auth.Read, t.Input.Name) {
		return denied("the log of transform %s may quote records, and %s lacks the right to read topic %s", t.Name, c.who.Principal, t.Input.Name)
	}
	for _, r := range c.s.reports(ctx, t) {
		c.resp.Lines = append(c.resp.Lines, r.Lines...)
	}
	slices.SortStableFunc(c.resp.Lines, func(a, b api.Line) int { return a.Time.Compare(b.Time) })
	return nil
}

package link

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/loop"
	"tidewater/link/api"
	"tidewater/link/move"
)

// writesSample is how long the plan of a cutover watches the source for writes.
const writesSample = time.Second

// beginMove stores the first step of a cutover or a rollback. A dry run returns the plan instead.
func (s *Service) beginMove(ctx context.Context, l *cluster.Link, r api.Request) (resp api.Response, _ error) {
	f, to := r.Move, cluster.MirrorCutOver
	if r.Verb == api.Rollback {
		f, to = api.MoveFlags{TimeoutMs: f.TimeoutMs}, cluster.Mirroring
	}
	switch {
	case len(r.Topics) == 0:
		return resp, errors.New("name the topics that move together")
	case f.QuietMs < 0 || f.TimeoutMs <= f.QuietMs && f.TimeoutMs != 1: // 1 ms ends a move
		return resp, errors.New("--timeout must be above 0, and above --when-quiet")
	case l.Paused && !f.Force:
		return resp, fmt.Errorf("the link is paused: run 'tidewater link resume %s' first", l.Name)
	}
	v := s.cfg.Controller.View()
	mirrors, err := mirrorsNamed(v, l, r.Topics)
	if err != nil {
		return resp, err
	}
	begun, err := move.Begin(mirrors, v.Mirrors(l.Name), to, cluster.Switch{ID: rand.Uint64(), DeadlineMs: time.Now().UnixMilli() + f.TimeoutMs,
		TimeoutMs: f.TimeoutMs, QuietMs: f.QuietMs, NoBlock: f.NoBlock, Force: f.Force, AcceptGap: r.AcceptGap})
	if err != nil || len(begun) == 0 {
		return resp, err
	}
	host := &moveHost{s: s, ctx: ctx, link: l}
	defer host.close()
	switch mirrors = slices.DeleteFunc(mirrors, func(m *cluster.Mirror) bool { return m.State == to }); {
	case !r.DryRun:
		defer s.Wake()
		err = host.Store(begun)
	case f.Force:
		resp.Plan = append(s.planForce(l, mirrors), host.planGroups(mirrors, groupsInCutover)...)
	case !slices.ContainsFunc(mirrors, move.NeedsPlan):
		resp.Plan = []string{fmt.Sprintf("The %s is under way. This sets its time-out, and continues it at the step %s.", r.Verb, begun[0].Switch.Step)}
	case r.Verb == api.Cutover:
		resp.Plan, err = host.planCutover(mirrors, begun[0].Switch.NoBlock)
	default:
		resp.Plan, err = host.planRollback(mirrors, begun[0].Switch.AcceptGap)
	}
	return resp, err
}

// moveStatus is a describe that needs no source, so that a command can call it often.
func (s *Service) moveStatus(_ context.Context, l *cluster.Link, r api.Request) (api.Response, error) {
	mirrors, err := mirrorsNamed(s.cfg.Controller.View(), l, r.Topics)
	out := api.Link{Name: l.Name}
	for _, m := range mirrors {
		step, cause := s.moveOf(m)
		out.Topics = append(out.Topics, api.Topic{Name: m.Name, State: string(m.State), Step: step, Cause: cause, BlockNote: blockNote(l, m)})
	}
	return api.Response{Links: []api.Link{out}}, err
}

// byHand returns the command that leaves a source topic with these own values of move.Block.
func byHand(l *cluster.Link, topic string, own map[string]string) string {
	command := fmt.Sprintf("  kafka-configs.sh --bootstrap-server %s --alter --entity-type topics --entity-name %s", l.Source[0], topic)
	var set, deleted []string
	for _, name := range []string{move.SizeProperty, move.CodecProperty} {
		if value, ok := own[name]; ok {
			set = append(set, name+"="+value)
		} else {
			deleted = append(deleted, name)
		}
	}
	if len(set) > 0 {
		command += " --add-config '" + strings.Join(set, ",") + "'"
	}
	if len(deleted) > 0 {
		command += " --delete-config " + strings.Join(deleted, ",")
	}
	return command
}

func (s *Service) planForce(l *cluster.Link, mirrors []*cluster.Mirror) []string {
	plan := []string{"--force accepts producers here without contacting the source, and does not block it.",
		"Records that were not copied are lost, transactions can be torn, and groups can repeat records."}
	var lags map[string]topicLag
	if reached := s.worker(l.Name).lag.reached.Load(); reached != nil {
		lags = *reached
	}
	for _, m := range mirrors {
		if lag, ok := lags[m.Name]; ok && lag.offsets >= 0 {
			plan = append(plan, fmt.Sprintf("%s: the last known lag is %d offsets, from %v ago.", m.Name, lag.offsets, time.Since(lag.at).Round(time.Second)))
		} else {
			plan = append(plan, m.Name+": the lag is not known.")
		}
		if m.Block != nil {
			plan = append(plan, m.Name+" may stay blocked at the source. To undo that by hand:", byHand(l, m.Name, m.Block.Before))
		}
	}
	return plan
}

func (h *moveHost) planCutover(mirrors []*cluster.Mirror, noBlock bool) ([]string, error) {
	env, err := h.open(true)
	if err != nil {
		return nil, err
	}
	first, err := env.Pairs(mirrors)
	if err != nil {
		return nil, fmt.Errorf("%w (--force cuts over from a source that is lost)", err)
	}
	plan := []string{"--no-block changes nothing at the source. Stop its producers: what they write there after the cutover is lost to this cluster."}
	if !noBlock {
		before, err := env.Unblocked(mirrors)
		if err != nil {
			return nil, err
		}
		plan = []string{"The cutover blocks these topics at the source with max.message.bytes=78 and compression.type=gzip. To undo that by hand:"}
		blocks := map[string]map[string]string{}
		for _, m := range mirrors {
			plan, blocks[m.Name] = append(plan, byHand(h.link, m.Name, before[m.Name].Own())), move.Block
		}
		if err := env.Source.SetBlockProperties(blocks, true); err != nil {
			return nil, fmt.Errorf("%w: the link's user needs AlterConfigs there; or stop the producers, and pass --no-block", err)
		}
		plan = append(plan, "Producers that still write to the source get errors, and those with acks=0 lose records.",
			"Transactional producers that keep trying add markers there, which prevent a rollback.",
			"Pause tools that would undo the block, such as Strimzi or Terraform.")
	}
	_ = loop.Sleep(h.ctx, writesSample) // the next call fails if ctx has ended
	second, err := env.Pairs(mirrors)
	var busy []string
	for i, p := range second {
		if i >= len(first) || p.Source.End != first[i].Source.End || p.Source.Stable != p.Source.End {
			busy = append(busy, p.Topic)
		}
	}
	if len(busy) > 0 {
		plan = append(plan, "These topics still get writes: "+strings.Join(slices.Compact(busy), ", "))
	}
	return append(plan, h.planGroups(mirrors, groupsInCutover)...), err
}

func (h *moveHost) planRollback(mirrors []*cluster.Mirror, acceptGap bool) ([]string, error) {
	env, err := h.open(true)
	if err != nil {
		return nil, err
	}
	// Other errors can end by themselves, such as an open transaction.
	obstacle := env.CheckRollback(mirrors, acceptGap)
	if move.Refused(obstacle) {
		return nil, obstacle
	}
	before, err := env.Unblocked(mirrors)
	if err != nil {
		return nil, err
	}
	plan := []string{"The rollback refuses producers here, writes the newer records to the source, and commits the groups' offsets there.",
		"Nothing can undo these writes. Stop the source's producers first: after one foreign record, a topic cannot move back.",
		"Stop the consumers here, too: they repeat at the source what they read here later.",
		"Topics that were created here stay here, also the internal ones of Kafka Streams."}
	if mirrors[0].Switch != nil {
		plan = append(plan, "This rollback is from before a restore. If it fails, it blocks the source, also if producers have returned there.")
	}
	if obstacle != nil {
		plan = append(plan, printable("It may have to wait, up to --timeout: "+obstacle.Error()))
	}
	if h.link.Registry == "" {
		plan = append(plan, "Without --source-registry, it cannot check that the source has the schemas of the records.")
	}
	for _, m := range mirrors {
		if m.Block != nil {
			plan = append(plan, "It lifts the block of "+m.Name+". To undo that by hand:", byHand(h.link, m.Name, move.Block))
		}
		if before[m.Name]["message.timestamp.type"].Value == "LogAppendTime" {
			plan = append(plan, "The records of "+m.Name+" get new timestamps, because the source has LogAppendTime.")
		}
	}
	return append(plan, h.planGroups(mirrors, groupsInRollback)...), nil
}

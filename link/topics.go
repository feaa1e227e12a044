package link

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/topicconfig"
	"tidewater/link/source"
)

// topicFollower is the job that makes topics, partitions and properties follow the source.
type topicFollower struct {
	controller *cluster.Controller
	// suspects have differed from their source topics in the last step.
	suspects map[string]bool
	// faults says by name why the last step could not create or change a topic.
	faults atomic.Pointer[map[string]string]
}

var (
	errNotListed = errors.New("the source does not list the topic: it does not exist, or the link's user lacks Describe on it")
	errBlocked   = errors.New("a cutover has blocked the source's writes: restore max.message.bytes and compression.type there, or cut over with --no-block")
	errNameTaken = errors.New("this cluster has another topic with this name: delete that, or leave this one out with --exclude")
)

func (f *topicFollower) step(ctx context.Context, l *cluster.Link, from *source.Client) ([]string, error) {
	// The view is older than the survey. So a change fails if a cutover has begun in between.
	v := f.controller.View()
	topics, err := surveyTopics(ctx, v, l, from)
	if err != nil {
		return nil, err
	}
	faults, suspects := map[string]string{}, map[string]bool{}
	note := func(name string, err error) {
		if err != nil && !errors.Is(err, cluster.ErrLinkChanged) {
			faults[name] = printable(err.Error())
		}
	}
	for _, m := range v.Mirrors(l.Name) {
		if m.State != cluster.Mirroring {
			continue
		}
		switch cause := sourceChange(m, v.Topic(m.Topic), topics[m.Name]); {
		case cause == "":
			note(m.Name, f.update(ctx, l, *m, v.Topic(m.Topic), topics[m.Name]))
		case f.suspects[m.Name]:
			note(m.Name, f.controller.StopMirror(ctx, m, cause))
		default:
			suspects[m.Name] = true // one broker of the source can have old metadata
		}
	}
	for _, name := range unmirrored(v, l, topics) {
		note(name, createMirror(ctx, f.controller, l, name, topics[name], false))
	}
	f.suspects = suspects
	f.faults.Store(&faults)
	return nil, ctx.Err()
}

// lastFaults returns the faults of the last step. The caller must not change them.
func (f *topicFollower) lastFaults() map[string]string {
	if faults := f.faults.Load(); faults != nil {
		return *faults
	}
	return nil
}

// sourceChange returns why a source topic is not the one that was mirrored, or "" if it is.
func sourceChange(m *cluster.Mirror, local *cluster.Topic, t *sourceTopic) string {
	switch {
	case t == nil:
		return fmt.Sprintf("the source has deleted the topic, or the link's user has lost Describe on it: grant that and run "+
			"'tidewater link resume %s %s', or make this copy writable with 'tidewater link cutover %[1]s %[2]s --force'", m.Link, m.Name)
	case !t.id.IsZero() && !m.SourceID.IsZero() && t.id != m.SourceID, t.err == nil && int(t.partitions) < len(local.Partitions):
		return fmt.Sprintf("the source has recreated the topic: to mirror the new one, delete this topic and run 'tidewater link resume %s %s'", m.Link, m.Name)
	}
	return ""
}

// unmirrored returns the sorted names that a link selects, and that have no mirror.
func unmirrored(v *cluster.View, l *cluster.Link, topics map[string]*sourceTopic) []string {
	names := slices.DeleteFunc(slices.AppendSeq(slices.Clone(l.Topics), maps.Keys(topics)), func(name string) bool {
		return mirrorOf(v, l, name) != nil || !selects(l, name)
	})
	slices.Sort(names)
	return slices.Compact(names)
}

// asUser gives the source the limits of a user. Its topics cannot exhaust a broker's memory, or
// take what is reserved for administrators.
func asUser(ctx context.Context) context.Context { return cluster.ForUser(ctx, true) }

func createMirror(ctx context.Context, c *cluster.Controller, l *cluster.Link, name string, t *sourceTopic, validateOnly bool) error {
	switch {
	case t == nil:
		return errNotListed
	case t.err != nil:
		return t.err
	case c.View().TopicByName(name) != nil:
		return errNameTaken
	}
	wanted := wantedProperties(l, t.properties)
	if err := dropInvalid(wanted); err != nil {
		return err
	}
	m := cluster.Mirror{Name: name, SourceID: t.id, Copied: wanted, CreatedMs: time.Now().UnixMilli()}
	return c.CreateMirror(asUser(ctx), l, m, t.partitions, validateOnly)
}

// update gives a mirror topic the partitions and properties of its source.
func (f *topicFollower) update(ctx context.Context, l *cluster.Link, m cluster.Mirror, local *cluster.Topic, t *sourceTopic) error {
	var failed error
	if int(t.partitions) > len(local.Partitions) {
		failed = f.controller.GrowMirror(asUser(ctx), &m, t.partitions)
	}
	// Unless a cutover has just begun, this block is a late request, that of another link, or that
	// of a cutover that a restore has lost.
	if now := f.controller.View().Mirror(m.Topic); t.properties["max.message.bytes"] == "78" && now != nil && now.Revision == m.Revision {
		failed = errors.Join(errBlocked, failed)
	}
	// Parsing is the most expensive part, so an idle topic does not get that far.
	wanted := wantedProperties(l, t.properties)
	if t.err != nil || len(changedProperties(local.Configs, m.Copied, wanted)) == 0 {
		return errors.Join(failed, t.err)
	}
	err := dropInvalid(wanted)
	if changed := changedProperties(local.Configs, m.Copied, wanted); err == nil && len(changed) > 0 {
		m.Copied = topicconfig.Merge(m.Copied, changed)
		err = f.controller.SetMirrorConfigs(ctx, m, local, topicconfig.Merge(local.Configs, changed))
	}
	return errors.Join(failed, err)
}

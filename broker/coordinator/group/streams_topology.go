package group

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A topology has the same fields in heartbeats and in the log.
type (
	topology    = kmsg.StreamsGroupHeartbeatRequestTopology
	subtopology = kmsg.StreamsGroupHeartbeatRequestTopologySubtopology
)

// The codes of the status in answers (KIP-1071).
const (
	statusStaleTopology  int8 = 0
	statusMissingSources int8 = 1
	statusPartitioning   int8 = 2
	StatusMissingTopics  int8 = 3
	statusShutdown       int8 = 4
	statusDelayed        int8 = 5
)

const (
	// topologyBytesMax limits a topology, which is one record of the group's partition.
	topologyBytesMax = 512 << 10
	// subtopologiesMax and tasksMax limit the work and memory for a topology. A few bytes name a
	// subtopology, which then has a task for each partition of a topic. Real applications have some
	// dozen subtopologies, and some thousand tasks.
	subtopologiesMax = 1000
	tasksMax         = 100_000
)

// sameTopology compares topologies that were checked, so that both have the same order.
func sameTopology(a, b *topology) bool {
	return string(appendTopology(nil, a)) == string(appendTopology(nil, b))
}

// checkTopology returns an error for a topology that is invalid whatever topics exist. It also
// sorts the topology. planTopology relies on its indexes being valid.
func checkTopology(t *topology) *refusal {
	slices.SortFunc(t.Subtopologies, func(a, b subtopology) int { return strings.Compare(a.SubtopologyID, b.SubtopologyID) })
	invalid := func(format string, args ...any) *refusal { return refuse(kerr.StreamsInvalidTopology, format, args...) }
	if n := len(t.Subtopologies); n > subtopologiesMax {
		return invalid("The topology has %d subtopologies, at most %d are allowed.", n, subtopologiesMax)
	}
	seen := map[string]bool{}
	for i := range t.Subtopologies {
		s := &t.Subtopologies[i]
		switch {
		case seen[s.SubtopologyID]:
			return invalid("Subtopology %s is there twice.", s.SubtopologyID)
		case len(s.SourceTopicRegex) > 0:
			return refuse(kerr.InvalidRequest, "Regular expressions for source topics are not supported yet.")
		case len(s.SourceTopics)+len(s.RepartitionSourceTopics) == 0:
			return invalid("No source topics found for subtopology %s", s.SubtopologyID)
		}
		seen[s.SubtopologyID] = true
		for _, c := range s.StateChangelogTopics {
			if c.NumPartitions != 0 {
				return invalid("Changelog topic %s must have an undefined partition count, but it is set to %d.", c.Topic, c.NumPartitions)
			}
		}
		for _, r := range s.RepartitionSourceTopics {
			if r.NumPartitions < 0 {
				return invalid("Repartition topic %s has %d partitions.", r.Topic, r.NumPartitions)
			}
		}
		for _, g := range s.CopartitionGroups {
			beyond := func(n int) func(int16) bool { return func(i int16) bool { return i < 0 || int(i) >= n } }
			if slices.ContainsFunc(g.SourceTopics, beyond(len(s.SourceTopics))) ||
				slices.ContainsFunc(g.RepartitionSourceTopics, beyond(len(s.RepartitionSourceTopics))) {
				return invalid("A copartition group of subtopology %s names a topic that the subtopology does not have.", s.SubtopologyID)
			}
		}
	}
	if n := len(appendTopology(nil, t)); n > topologyBytesMax {
		return invalid("The topology takes %d bytes, at most %d are allowed.", n, topologyBytesMax)
	}
	return nil
}

// sources returns the topics that the tasks of a subtopology read, each once.
func sources(s *subtopology) (out []string) {
	seen := make(map[string]bool, len(s.SourceTopics)+len(s.RepartitionSourceTopics))
	add := func(name string) {
		if !seen[name] {
			seen[name], out = true, append(out, name)
		}
	}
	for _, name := range s.SourceTopics {
		add(name)
	}
	for _, r := range s.RepartitionSourceTopics {
		add(r.Topic)
	}
	return out
}

// TopologyTopics returns the names of all topics in the topology of a Kafka Streams application,
// sorted and each once. t may be nil.
func TopologyTopics(t *topology) []string {
	if t == nil {
		return nil
	}
	var names []string
	for i := range t.Subtopologies {
		s := &t.Subtopologies[i]
		names = append(append(names, s.SourceTopics...), s.RepartitionSinkTopics...)
		for _, list := range [][]kmsg.TopicInfo{s.RepartitionSourceTopics, s.StateChangelogTopics} {
			for _, info := range list {
				names = append(names, info.Topic)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// needs returns all topics from which a topology reads, or to which it writes its state.
func needs(t *topology) map[string]bool {
	out := map[string]bool{}
	for i := range t.Subtopologies {
		for _, name := range sources(&t.Subtopologies[i]) {
			out[name] = true
		}
		for _, c := range t.Subtopologies[i].StateChangelogTopics {
			out[c.Topic] = true
		}
	}
	return out
}

// InternalTopic is a changelog or repartition topic of an application, which the broker has to
// create.
type InternalTopic struct {
	Name              string
	Partitions        int32
	ReplicationFactor int16 // -1 for the broker's default
	Configs           map[string]string
}

// plan is a topology applied to the existing topics.
type plan struct {
	hash uint64 // of these topics
	// tasks is the number of tasks of each subtopology. It is empty while that is not known.
	tasks map[string]int32
	// partitions is the number of partitions of each internal topic, existing or not.
	partitions map[string]int32
	// missing are the internal topics that have to be created.
	missing []InternalTopic
	// why is the reason why the application cannot work yet; nil if all topics exist.
	why *kmsg.StreamsGroupHeartbeatResponseStatus
}

// planner makes a plan. known returns the partitions of an existing topic, or else those that were
// decided for it.
type planner struct {
	t       *topology
	topics  Topics
	decided map[string]int32
}

func (p *planner) known(topic string) int32 {
	if p.topics != nil {
		if _, n, ok := p.topics.ByName(topic); ok {
			return n
		}
	}
	return p.decided[topic]
}

// planTopology makes a plan for the existing topics. It returns an error if the topology does not
// determine the partitions of an internal topic.
func planTopology(t *topology, topics Topics) (*plan, *refusal) {
	p := &planner{t, topics, map[string]int32{}}
	if gone := p.missingSources(); len(gone) > 0 {
		return unready(statusMissingSources, "Source topics %s are missing.", summary(gone)), nil
	}
	if no := p.decideRepartition(); no != nil {
		return nil, no
	}
	if why := p.copartition(); why != "" {
		return unready(statusPartitioning, "%s", why), nil
	}
	out, all, inputs := &plan{tasks: map[string]int32{}, partitions: p.decided}, 0, 0
	for i := range t.Subtopologies {
		s := &t.Subtopologies[i]
		read := sources(s)
		n := p.widest(read)
		if all += int(n); all > tasksMax {
			return nil, refuse(kerr.StreamsInvalidTopology, "The topology has more than %d tasks, which are partitions of its subtopologies.", tasksMax)
		}
		if inputs += int(n) * len(read); inputs > taskInputsMax {
			return nil, refuse(kerr.StreamsInvalidTopology, "The topology's tasks times their source topics exceed %d. Split the application.", taskInputsMax)
		}
		out.tasks[s.SubtopologyID] = n
		for _, c := range s.StateChangelogTopics {
			p.decided[c.Topic] = n
		}
	}
	if why := p.missingInternal(out); why != "" {
		return unready(statusPartitioning, "%s", why), nil
	}
	if len(out.missing) > 0 {
		names := make([]string, len(out.missing))
		for i, m := range out.missing {
			names[i] = m.Name
		}
		out.why = unready(StatusMissingTopics, "Internal topics are missing: %s", summary(names)).why
	}
	return out, nil
}

func unready(code int8, format string, args ...any) *plan {
	return &plan{why: &kmsg.StreamsGroupHeartbeatResponseStatus{StatusCode: code, StatusDetail: fmt.Sprintf(format, args...)}}
}

// summary returns up to three of the names.
func summary(names []string) string {
	const shown = 3
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d additional topics", strings.Join(names[:shown], ", "), len(names)-shown)
}

func (p *planner) missingSources() []string {
	gone := map[string]bool{}
	for i := range p.t.Subtopologies {
		for _, name := range p.t.Subtopologies[i].SourceTopics {
			if p.known(name) == 0 {
				gone[name] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(gone))
}

func (p *planner) widest(topics []string) (n int32) {
	for _, name := range topics {
		n = max(n, p.known(name))
	}
	return n
}

// decideRepartition decides the partitions of repartition topics. It is the number that the
// application wants, or else that of the widest topic from which the writing subtopology reads.
// That may be another repartition topic.
func (p *planner) decideRepartition() *refusal {
	for i := range p.t.Subtopologies {
		for _, r := range p.t.Subtopologies[i].RepartitionSourceTopics {
			if r.NumPartitions != 0 {
				p.decided[r.Topic] = r.NumPartitions
			}
		}
	}
	p.decideSinks()
	for i := range p.t.Subtopologies {
		s := &p.t.Subtopologies[i]
		for _, r := range s.RepartitionSourceTopics {
			if p.decided[r.Topic] == 0 {
				return refuse(kerr.StreamsInvalidTopology,
					"Failed to compute the number of partitions of repartition topic %s: no subtopology writes to it, or it is part of a loop.", r.Topic)
			}
		}
	}
	return nil
}

// decideSinks passes the widths of subtopologies on to the topics that they write. A chain needs a
// pass for each link, so a pass looks up no names of subtopologies that wait or are done.
func (p *planner) decideSinks() {
	all := p.t.Subtopologies
	widest, done, readers := make([]int32, len(all)), make([]bool, len(all)), map[string][]int{}
	for i := range all {
		widest[i] = p.widest(all[i].SourceTopics)
		for _, r := range all[i].RepartitionSourceTopics {
			widest[i], readers[r.Topic] = max(widest[i], p.decided[r.Topic]), append(readers[r.Topic], i)
		}
	}
	decide := func(sink string, partitions int32) {
		if p.decided[sink] != 0 {
			return
		}
		p.decided[sink] = partitions
		for _, i := range readers[sink] {
			widest[i] = max(widest[i], partitions)
		}
	}
	for progress := true; progress; {
		progress = false
		for i := range all {
			if done[i] || widest[i] == 0 {
				continue
			}
			done[i], progress = true, true
			for _, sink := range all[i].RepartitionSinkTopics {
				decide(sink, widest[i])
			}
		}
	}
}

// copartition gives topics that are joined the same number of partitions. It returns why that is
// impossible, or "".
func (p *planner) copartition() (why string) {
	for i := range p.t.Subtopologies {
		s := &p.t.Subtopologies[i]
		for _, g := range s.CopartitionGroups {
			if why := p.even(s, &g); why != "" {
				return why
			}
		}
	}
	return ""
}

func (p *planner) even(s *subtopology, g *kmsg.StreamsGroupHeartbeatRequestTopologySubtopologyCopartitionGroup) (why string) {
	// Existing source topics decide, then the number that the application wants, then the widest topic.
	fixed, widest := map[string]int32{}, int32(0)
	for _, i := range g.SourceTopics {
		fixed[s.SourceTopics[i]] = p.known(s.SourceTopics[i])
	}
	for _, i := range g.RepartitionSourceTopics {
		r := &s.RepartitionSourceTopics[i]
		if widest = max(widest, p.known(r.Topic)); r.NumPartitions != 0 {
			fixed[r.Topic] = r.NumPartitions
		}
	}
	names := slices.Sorted(maps.Keys(fixed))
	if len(names) > 0 {
		widest = fixed[names[0]]
	}
	if slices.ContainsFunc(names, func(name string) bool { return fixed[name] != widest }) {
		for i, name := range names {
			names[i] = fmt.Sprintf("%s=%d", name, fixed[name])
		}
		return fmt.Sprintf("Following topics do not have the same number of partitions: [{%s}]", strings.Join(names, ", "))
	}
	for _, i := range g.RepartitionSourceTopics {
		p.decided[s.RepartitionSourceTopics[i].Topic] = widest
	}
	return ""
}

// missingInternal finds internal topics that do not exist. It returns an error text if an existing
// one has the wrong number of partitions.
func (p *planner) missingInternal(out *plan) (why string) {
	var internal []kmsg.TopicInfo
	for i := range p.t.Subtopologies {
		s := &p.t.Subtopologies[i]
		internal = append(append(internal, s.RepartitionSourceTopics...), s.StateChangelogTopics...)
	}
	slices.SortFunc(internal, func(a, b kmsg.TopicInfo) int { return strings.Compare(a.Topic, b.Topic) })
	internal = slices.CompactFunc(internal, func(a, b kmsg.TopicInfo) bool { return a.Topic == b.Topic })
	for _, t := range internal {
		want := p.decided[t.Topic]
		if p.topics != nil {
			if _, n, ok := p.topics.ByName(t.Topic); ok {
				if n != want {
					return fmt.Sprintf("Existing topic %s has different number of partitions: expected %d, found %d", t.Topic, want, n)
				}
				continue
			}
		}
		m := InternalTopic{Name: t.Topic, Partitions: want, ReplicationFactor: -1, Configs: map[string]string{}}
		if t.ReplicationFactor != 0 {
			m.ReplicationFactor = t.ReplicationFactor
		}
		for _, c := range t.Configs {
			m.Configs[c.Key] = c.Value
		}
		out.missing = append(out.missing, m)
	}
	return ""
}

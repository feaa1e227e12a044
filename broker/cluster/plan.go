package cluster

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"tidewater/internal/kafkaconfig"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// planner turns a request into a command for a given view. It has the rules that may differ between
// versions, which Apply must not have.
type planner struct {
	cfg *Config
	v   *View
	by  requester
}

// props merges a topic's own properties with the broker's defaults.
func (p planner) props(own map[string]string) map[string]string {
	broker := topicconfig.Merge(p.cfg.BrokerConfigs, p.v.BrokerConfigs(ClusterDefault))
	broker = topicconfig.Merge(broker, p.v.BrokerConfigs(p.cfg.Node))
	defaults, _ := topicconfig.BrokerDefaults(broker) // errors were rejected when they were set
	return topicconfig.Merge(defaults, own)
}

// checked returns the properties under their canonical names, and the settings that follow from
// them.
func (p planner) checked(own map[string]string) (map[string]string, topicconfig.Settings, error) {
	// Parsing takes several times the memory of the text, so first refuse what fits no command.
	size := 0
	for name, value := range own {
		size += len(name) + len(value)
		// Kafka's strings are UTF-8. JSON would turn each other byte into three.
		if !utf8.ValidString(value) {
			return nil, topicconfig.Settings{}, fmt.Errorf("%w: the value of %.100q has invalid characters: encode it as UTF-8", ErrInvalidConfig, name)
		}
	}
	if size > CommandBytesMax {
		return nil, topicconfig.Settings{}, fmt.Errorf("%w: the topic's properties have %d bytes, and %d are the limit: shorten them",
			ErrInvalidConfig, size, CommandBytesMax)
	}
	canonical, faults := topicconfig.Normalize(own)
	settings, more := topicconfig.Parse(p.props(canonical))
	if faults = append(faults, more...); len(faults) > 0 {
		return nil, settings, &ConfigError{Faults: faults}
	}
	return canonical, settings, nil
}

// checkTieredCompaction finds why a topic cannot be both tiered and compacted.
func checkTieredCompaction(topic string, s *topicconfig.Settings) []topicconfig.Fault {
	if !s.Tiered || !s.CleanupCompact || s.ReadReplica != "" || !InternalTopic(topic) {
		return nil
	}
	return []topicconfig.Fault{{Name: "cleanup.policy", Value: "compact", Allowed: "delete, while remote.storage.enable=true",
		Reason: "a restore needs all records of this topic, and its coordinator keeps it short"}}
}

// schemasTopic is that of the schema registry. Unlike an InternalTopic, clients may write to it.
const schemasTopic = "_schemas"

// checkPolicyTopic refuses a policy for a topic that brokers write without the Produce handler.
func checkPolicyTopic(topic string, s *topicconfig.Settings) []topicconfig.Fault {
	if s.Policy.On() && (InternalTopic(topic) || topic == schemasTopic) {
		return []topicconfig.Fault{{Name: "policy", Reason: "would not apply to the records that brokers write to " + topic}}
	}
	return nil
}

func (p planner) createTopic(s TopicSpec) (*CreateTopic, error) {
	if err := CheckTopicName(s.Name); err != nil {
		return nil, err
	}
	if p.v.TopicByName(s.Name) != nil {
		return nil, fmt.Errorf("%w: %s", ErrTopicExists, s.Name)
	}
	canonical, settings, err := p.checked(s.Configs)
	if err != nil {
		return nil, err
	}
	if s.ID.IsZero() { // a copy has the id of the topic that it follows
		faults := append(topicconfig.CheckOwn(settings), topicconfig.CheckTable(topicconfig.Settings{}, settings)...)
		faults = append(faults, checkTieredCompaction(s.Name, &settings)...)
		faults = append(faults, checkPolicyTopic(s.Name, &settings)...)
		faults = append(faults, topicconfig.CheckMasks(topicconfig.Settings{}, settings)...)
		if len(faults) > 0 {
			return nil, &ConfigError{Faults: faults}
		}
		inherited, _ := topicconfig.Parse(p.props(nil))
		if canonical, err = p.permitted(canonical, inherited, settings); err != nil {
			return nil, err
		}
	}
	cmd := &CreateTopic{ID: s.ID, Name: s.Name, Internal: InternalTopic(s.Name),
		CreatedMs: p.cfg.Now().UnixMilli(), Configs: canonical}
	if !cmd.Internal {
		cmd.ReplicasMax, cmd.Creator = p.replicasMax(), p.by.client.User
	}
	if cmd.ID.IsZero() {
		if cmd.ID, err = newTopicID(p.cfg.Random); err != nil {
			return nil, err
		}
	}
	if cmd.Assignment, err = p.assignment(s, cmd.ID); err != nil {
		return nil, err
	}
	if !cmd.Internal {
		err = p.memoryFor(cmd.Assignment)
	}
	return cmd, cmp.Or(p.roomFor(len(cmd.Assignment)), err)
}

func (p planner) assignment(s TopicSpec, id record.TopicID) ([][]int32, error) {
	if s.Assignment != nil {
		if s.Partitions > 0 || s.ReplicationFactor > 0 {
			return nil, fmt.Errorf("%w: topic %s has both an assignment and a number of partitions or replicas", ErrInvalidRequest, s.Name)
		}
		if len(s.Assignment) == 0 {
			return nil, fmt.Errorf("%w: no partition", ErrInvalidAssignment)
		}
		return s.Assignment, checkAssignment(p.v, s.Assignment)
	}
	partitions, replicas := s.Partitions, s.ReplicationFactor
	if partitions == -1 {
		partitions = p.cfg.DefaultPartitions
	}
	if replicas == -1 {
		replicas = p.defaultReplicas(s.Name)
	}
	if partitions < 1 {
		return nil, fmt.Errorf("%w: %d, at least 1 is needed", ErrInvalidPartitions, partitions)
	}
	if err := p.roomFor(int(partitions)); err != nil {
		return nil, err
	}
	return Place(p.v, id, 0, int(partitions), int(replicas))
}

// DefaultReplicas returns the replication factor of a topic that is created without one. setting is
// Config.DefaultReplicationFactor, and seeds the length of Config.Seeds.
func DefaultReplicas(v *View, setting int16, seeds int) int16 {
	if want := v.Settings().ReplicationFactor; want > 0 {
		// The topic gets the others when brokers join (goals.go).
		return min(want, max(int16(len(newPlacer(v).brokers)), 1))
	}
	return cmp.Or(setting, automaticReplicas(v, seeds))
}

// defaultReplicas is DefaultReplicas for one topic. Topics on which groups and transactions depend
// should survive the loss of a broker, where that is possible.
func (p planner) defaultReplicas(name string) int16 {
	n := DefaultReplicas(p.v, p.cfg.DefaultReplicationFactor, len(p.cfg.Seeds))
	if InternalTopic(name) && len(p.v.brokers) >= usualReplicas {
		return max(n, usualReplicas)
	}
	return n
}

// usualReplicas is the replication factor of a topic, unless a setting or too few brokers prevent
// it.
const usualReplicas = 3

// automaticReplicas returns the replication factor that fits the size of the cluster. A cluster
// that has grown has more brokers than seeds.
func automaticReplicas(v *View, seeds int) int16 {
	return int16(min(max(len(newPlacer(v).brokers), seeds, 1), usualReplicas))
}

// roomFor checks the limit on the cluster's partitions.
func (p planner) roomFor(more int) error {
	have, most := p.v.partitions, int(p.by.most(int64(p.cfg.PartitionsMax)))
	if have+more > most {
		return fmt.Errorf("%w: %d partitions more than the %d there are would pass the bound of %d%s", ErrPolicy, more, have, most, p.by.reserveText())
	}
	return nil
}

// memoryFor checks Config.Exhausted and Config.UserReplicasMax.
func (p planner) memoryFor(assignment [][]int32) error {
	if p.by.reserved && p.cfg.Exhausted != nil && p.cfg.Exhausted() {
		return fmt.Errorf("%w: the memory of broker %d is exhausted, so only administrators can add topics or partitions: "+
			"delete unused topics, or ask an administrator to raise the setting memory", ErrPolicy, p.cfg.Node)
	}
	if node, over := overloaded(p.v, assignment, p.replicasMax()); over {
		return fmt.Errorf("%w: broker %d would have more than the %d replicas that fit its memory: use fewer partitions, "+
			"or ask an administrator to raise the setting memory or to add brokers", ErrPolicy, node, p.cfg.UserReplicasMax)
	}
	return nil
}

func (p planner) replicasMax() int {
	if !p.by.reserved {
		return 0
	}
	return p.cfg.UserReplicasMax
}

// overloaded returns a broker that would have more than replicasMax replicas. 0 is no limit.
func overloaded(v *View, assignment [][]int32, replicasMax int) (node int32, found bool) {
	added := map[int32]int{}
	for _, nodes := range assignment {
		for _, node := range nodes {
			if added[node]++; replicasMax > 0 && v.Load(node).Replicas+added[node] > replicasMax {
				return node, true
			}
		}
	}
	return 0, false
}

func (p planner) topic(id record.TopicID) (*Topic, error) {
	t := p.v.Topic(id)
	if t == nil {
		return nil, fmt.Errorf("%w: topic id %s", ErrUnknownTopic, id)
	}
	return t, nil
}

func (p planner) deleteTopic(id record.TopicID) (*DeleteTopic, error) {
	t, err := p.topic(id)
	if err != nil {
		return nil, err
	}
	// Even if this build considers some properties invalid, use the others.
	s, _ := topicconfig.Parse(p.props(t.Configs))
	d := Deletion{Topic: t.ID, DeletedMs: p.cfg.Now().UnixMilli(), Tiered: s.Tiered && s.ReadReplica == "",
		KeepObjects: !s.RemoteDelete || s.ReadReplica != ""}
	if s.Iceberg.On() {
		d.Namespace, d.KeepTable = s.Iceberg.Namespace, !s.Iceberg.DeleteTable
	}
	return &DeleteTopic{Deletion: d}, nil
}

func (p planner) createPartitions(id record.TopicID, count int32, assignment [][]int32) (*CreatePartitions, error) {
	t, err := p.topic(id)
	if err != nil {
		return nil, err
	}
	have := int32(len(t.Partitions))
	if count <= have {
		return nil, fmt.Errorf("%w: topic %s has %d partitions, %d are asked for", ErrInvalidPartitions, t.Name, have, count)
	}
	if err := p.roomFor(int(count - have)); err != nil {
		return nil, err
	}
	cmd := &CreatePartitions{Topic: id, From: have, Assignment: assignment, ReplicasMax: p.replicasMax()}
	if assignment == nil {
		cmd.Assignment, err = Place(p.v, id, int(have), int(count-have), t.ReplicationFactor())
		return cmd, cmp.Or(err, p.memoryFor(cmd.Assignment))
	}
	if len(assignment) != int(count-have) {
		return nil, fmt.Errorf("%w: %d partitions are added, %d are assigned", ErrInvalidAssignment, count-have, len(assignment))
	}
	if err := checkAssignment(p.v, assignment); err != nil {
		return nil, err
	}
	if n := len(assignment[0]); n != t.ReplicationFactor() {
		return nil, fmt.Errorf("%w: topic %s has %d replicas, %d are assigned", ErrInvalidAssignment, t.Name, t.ReplicationFactor(), n)
	}
	return cmd, p.memoryFor(assignment)
}

func (p planner) setTopicConfigs(id record.TopicID, change func(own map[string]string) (map[string]string, error)) (*SetTopicConfigs, error) {
	t, err := p.topic(id)
	if err != nil {
		return nil, err
	}
	own, err := change(t.Configs)
	if err != nil {
		return nil, err
	}
	canonical, now, err := p.checked(p.keepTiering(t, own))
	if err != nil {
		return nil, err
	}
	old, _ := topicconfig.Parse(p.props(t.Configs))
	if faults := slices.Concat(topicconfig.CheckChange(old, now), checkTieredCompaction(t.Name, &now), checkPolicyTopic(t.Name, &now)); len(faults) > 0 {
		return nil, &ConfigError{Faults: faults}
	}
	if err := p.v.CheckNotMirrored(id, "have a policy"); err != nil && now.Policy.On() {
		return nil, err
	}
	if canonical, err = p.permitted(canonical, old, now); err != nil {
		return nil, err
	}
	return &SetTopicConfigs{Topic: id, Expected: t.ConfigVersion, Props: canonical}, nil
}

// topicOps applies ops to a topic's own properties.
func (p planner) topicOps(own map[string]string, ops []ConfigOp) (map[string]string, error) {
	out := topicconfig.Merge(nil, own)
	defaults := p.props(nil)
	// Setting the mode decides again whether the table reads the registry (permitted).
	if slices.ContainsFunc(ops, func(op ConfigOp) bool {
		d, _ := topicconfig.Lookup(op.Name)
		return d.Name == topicconfig.TableMode
	}) {
		delete(out, topicconfig.TableRegistry)
	}
	for _, op := range ops {
		d, ok := topicconfig.Lookup(op.Name)
		if !ok {
			return nil, &ConfigError{Faults: []topicconfig.Fault{topicconfig.Unknown(op.Name)}}
		}
		now, set := out[d.Name]
		if !set {
			if now, set = defaults[d.Name]; !set {
				now = d.Default
			}
		}
		if err := applyOp(out, d.Name, now, d.Type == topicconfig.List, op); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// opItemsMax limits the items that one op appends or subtracts. Each one searches the whole list.
const opItemsMax = 1000

// applyOp applies one op to props. now is the current value.
func applyOp(props map[string]string, name, now string, isList bool, op ConfigOp) error {
	switch op.Kind {
	case ConfigSet:
		props[name] = op.Value
		return nil
	case ConfigDelete:
		delete(props, name)
		return nil
	case ConfigAppend, ConfigSubtract:
	default:
		return fmt.Errorf("%w: unknown operation %d on %s", ErrInvalidRequest, op.Kind, op.Name)
	}
	if !isList {
		return &ConfigError{Faults: []topicconfig.Fault{{Name: name, Value: op.Value,
			Reason: "append and subtract are for lists", Allowed: "set or delete"}}}
	}
	if strings.Count(op.Value, ",") >= opItemsMax {
		return &ConfigError{Faults: []topicconfig.Fault{{Name: name, Value: op.Value,
			Reason: fmt.Sprintf("append and subtract take at most %d items: set the whole list", opItemsMax)}}}
	}
	items := topicconfig.SplitList(now)
	for _, it := range topicconfig.SplitList(op.Value) {
		at := slices.Index(items, it)
		if op.Kind == ConfigAppend && at < 0 {
			items = append(items, it)
		}
		if op.Kind == ConfigSubtract && at >= 0 {
			items = slices.Delete(items, at, at+1)
		}
	}
	props[name] = strings.Join(items, ",")
	return nil
}

func (p planner) setBrokerConfigs(node int32, change func(own map[string]string) (map[string]string, error)) (*SetBrokerConfigs, error) {
	if node != ClusterDefault && p.v.Broker(node) == nil {
		return nil, fmt.Errorf("%w: %d", ErrUnknownBroker, node)
	}
	cmd := &SetBrokerConfigs{Node: node}
	old := p.v.brokerConfigs[node]
	var own map[string]string
	if old != nil {
		own, cmd.Expected = old.Props, old.Version
	}
	var err error
	if cmd.Props, err = change(own); err != nil {
		return nil, err
	}
	if faults := p.brokerFaults(node, cmd.Props); len(faults) > 0 {
		return nil, &ConfigError{Faults: faults}
	}
	return cmd, nil
}

func (p planner) brokerFaults(node int32, props map[string]string) []topicconfig.Fault {
	_, faults := topicconfig.BrokerDefaults(props)
	faults = append(faults, kafkaconfig.IdleFaults(props)...)
	faults = append(faults, kafkaconfig.ClusterFaults(props)...)
	faults = append(faults, kafkaconfig.UploadFaults(props)...)
	known := map[string]bool{}
	for _, d := range slices.Concat(kafkaconfig.Idle(), kafkaconfig.Uploads()) {
		known[d.Name] = true
	}
	for _, d := range kafkaconfig.Cluster() {
		known[d.Name] = true
		if value, set := props[d.Name]; set && node != ClusterDefault {
			faults = append(faults, topicconfig.Fault{Name: d.Name, Value: value, Reason: "holds for the whole cluster: set it as the default of all brokers"})
		}
	}
	for _, d := range topicconfig.Definitions() {
		for _, s := range d.Synonyms {
			known[s.Name] = true
		}
	}
	for name, value := range props {
		if !known[name] {
			faults = append(faults, topicconfig.Fault{Name: name, Value: value,
				Reason: "is unknown, or cannot be changed while the broker runs: check its spelling"})
		}
	}
	slices.SortFunc(faults, func(a, b topicconfig.Fault) int { return strings.Compare(a.Name, b.Name) })
	return faults
}

// brokerOps applies ops to a broker's dynamic properties.
func brokerOps(own map[string]string, ops []ConfigOp) (map[string]string, error) {
	out := topicconfig.Merge(nil, own)
	for _, op := range ops {
		if err := applyOp(out, op.Name, out[op.Name], true, op); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// newTopicID returns a random id. Its text must not begin with '-', because command lines would
// take it for a flag. The first two numbers are reserved by Kafka.
func newTopicID(random io.Reader) (record.TopicID, error) {
	for {
		var id record.TopicID
		if _, err := io.ReadFull(random, id[:]); err != nil {
			return id, fmt.Errorf("draw topic id: %w", err)
		}
		id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80 // a version 4 UUID
		if id.String()[0] != '-' {
			return id, nil
		}
	}
}

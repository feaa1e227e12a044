package auditlog

import (
	"cmp"
	"fmt"
	"iter"
	"regexp"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/topicconfig"
)

// This file describes the Kafka requests that change topics, brokers and the cluster.

// hidden replaces a value that may be secret.
const hidden = "[hidden]"

var secretProperty = regexp.MustCompile(`(?i)password|secret|jaas|credential|key$|token$`)

// properties collects the properties of one resource in a request.
type properties struct {
	result  *result
	details Details
}

func newProperties(r *result) *properties { return &properties{r, Details{}} }

// add adds a property under an operation, such as "set". Tidewater has no secret property, but a
// client may try to set one of Kafka's. So the value of a refused property that topics do not have
// is hidden, and so is the error message, which may quote the value.
func (p *properties) add(operation, name string, value *string) {
	byName, _ := p.details[operation].(map[string]*string)
	if byName == nil {
		byName = map[string]*string{}
		p.details[operation] = byName
	}
	_, known := topicconfig.Lookup(name)
	refused := p.result.failed()
	switch {
	case value == nil:
	case !known && (refused || secretProperty.MatchString(name)):
		value = new(hidden)
		if refused {
			p.result.message = ""
		}
	case !refused && topicconfig.IsPolicy(name): // a weaker rule must not hide behind others
		value = new(printable(*value))
	default:
		value = new(cut(*value, textBytesMax))
	}
	byName[cut(name, textBytesMax)] = value
}

func createTopics(d *describer, req *kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse) {
	if req.ValidateOnly {
		return
	}
	made := map[string]kmsg.CreateTopicsResponseTopic{}
	for _, t := range resp.Topics {
		d.note(t.Topic, t.ErrorCode, t.ErrorMessage)
		made[t.Topic] = t
	}
	for _, t := range req.Topics {
		if m := made[t.Topic]; m.NumPartitions > 0 { // the request may leave them to the broker
			t.NumPartitions, t.ReplicationFactor = m.NumPartitions, m.ReplicationFactor
		}
		p := newProperties(d.results[t.Topic])
		for _, c := range t.Configs {
			p.add("configs", c.Name, c.Value)
		}
		p.details["partitions"], p.details["replicas"] = t.NumPartitions, t.ReplicationFactor
		if len(t.ReplicaAssignment) > 0 {
			assignment := map[int32][]int32{}
			for _, a := range t.ReplicaAssignment {
				assignment[a.Partition] = a.Replicas
			}
			p.details["assignment"] = assignment
		}
		d.emit("topic.create", t.Topic, p.details, p.result)
	}
}

// TopicAutoCreated returns the event for a topic that the broker has tried to create at a client's
// first use, with the Kafka error code of that attempt.
func TopicAutoCreated(by Actor, topic string, code int16) iter.Seq[Event] {
	return func(yield func(Event) bool) {
		d := describer{KafkaCall: KafkaCall{Actor: by, Response: &kmsg.CreateTopicsResponse{}}, yield: yield}
		d.emit("topic.create", topic, Details{"automatic": true}, resultOf(code, nil))
	}
}

// Produced returns the event for a batch that a client has sent to a topic whose records are
// changes of the cluster, with the Kafka error code of its append. first is the offset of its first
// record. replay is set instead for a batch of a replay whose hashes the topic's policy keeps.
func Produced(by Actor, topic string, partition int32, first int64, records int32, replay bool, code int16) iter.Seq[Event] {
	return func(yield func(Event) bool) {
		d := describer{KafkaCall: KafkaCall{Actor: by, Response: &kmsg.ProduceResponse{}}, yield: yield}
		details := Details{"partition": partition, "records": records}
		if code == 0 {
			details["offset"] = first
		}
		if replay {
			d.emit("topic.replay", topic, details, resultOf(code, nil))
		} else {
			d.emit("topic.produce", topic, details, resultOf(code, nil))
		}
	}
}

func deleteTopics(d *describer, req *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse) {
	if d.Response == nil {
		for _, name := range req.TopicNames {
			d.emit("topic.delete", name, nil, nil)
		}
		for _, t := range req.Topics {
			d.emit("topic.delete", *cmp.Or(t.Topic, new(d.TopicName(t.TopicID))), nil, nil)
		}
	}
	for _, t := range resp.Topics {
		name := t.Topic
		if name == nil {
			name = new(d.TopicName(t.TopicID))
		}
		d.emit("topic.delete", *name, nil, resultOf(t.ErrorCode, t.ErrorMessage))
	}
}

func deleteRecords(d *describer, req *kmsg.DeleteRecordsRequest, resp *kmsg.DeleteRecordsResponse) {
	starts := map[itemKey]int64{} // of the logs after the request
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			at := itemKey{t.Topic, p.Partition}
			if d.answered(at, p.ErrorCode, nil); p.ErrorCode == 0 {
				starts[at] = p.LowWatermark
			}
		}
	}
	for _, t := range req.Topics {
		var parts []requestItem[int64]
		for _, p := range t.Partitions {
			at := itemKey{t.Topic, p.Partition}
			if start, ok := starts[at]; ok && p.Offset == -1 { // that stands for the end of the log
				p.Offset = start
			}
			parts = append(parts, requestItem[int64]{at, p.Offset})
		}
		emitParts(d, "topic.delete-records", t.Topic, nil, parts, func(parts []requestItem[int64]) Details { return Details{"before": byPartition(parts)} })
	}
}

func createPartitions(d *describer, req *kmsg.CreatePartitionsRequest, resp *kmsg.CreatePartitionsResponse) {
	if req.ValidateOnly {
		return
	}
	for _, t := range resp.Topics {
		d.answered(itemKey{name: t.Topic}, t.ErrorCode, t.ErrorMessage)
	}
	for _, t := range req.Topics {
		d.emit("topic.add-partitions", t.Topic, Details{"partitions": t.Count}, d.answerTo(itemKey{name: t.Topic}, nil))
	}
}

// configNoun returns the type of a resource with properties.
func configNoun(kind kmsg.ConfigResourceType) string {
	switch kind {
	case kmsg.ConfigResourceTypeTopic:
		return "topic"
	case kmsg.ConfigResourceTypeBroker:
		return "broker"
	case kmsg.ConfigResourceTypeBrokerLogger:
		return "broker-logger"
	case kmsg.ConfigResourceTypeClientMetrics:
		return "client-metrics"
	case kmsg.ConfigResourceTypeGroupConfig:
		return "group"
	}
	return "unknown"
}

// Responses about properties have the order of their requests.

func replaceConfigs(d *describer, req *kmsg.AlterConfigsRequest, resp *kmsg.AlterConfigsResponse) {
	if req.ValidateOnly {
		return
	}
	for i, answer := range answersOrBlanks(d, resp.Resources, len(req.Resources)) {
		r, p := req.Resources[i], newProperties(resultOf(answer.ErrorCode, answer.ErrorMessage))
		for _, c := range r.Configs {
			p.add("set", c.Name, c.Value)
		}
		d.emit(configNoun(r.ResourceType)+".replace-configs", r.ResourceName, p.details, p.result)
	}
}

func alterConfigs(d *describer, req *kmsg.IncrementalAlterConfigsRequest, resp *kmsg.IncrementalAlterConfigsResponse) {
	if req.ValidateOnly {
		return
	}
	for i, answer := range answersOrBlanks(d, resp.Resources, len(req.Resources)) {
		r, p := req.Resources[i], newProperties(resultOf(answer.ErrorCode, answer.ErrorMessage))
		for _, c := range r.Configs {
			p.add(lower(c.Op), c.Name, c.Value)
		}
		d.emit(configNoun(r.ResourceType)+".alter-configs", r.ResourceName, p.details, p.result)
	}
}

// lower returns a constant of the Kafka protocol as events have it.
func lower(constant fmt.Stringer) string {
	return strings.ReplaceAll(strings.ToLower(constant.String()), "_", "-")
}

func reassign(d *describer, req *kmsg.AlterPartitionAssignmentsRequest, resp *kmsg.AlterPartitionAssignmentsResponse) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			d.answered(itemKey{t.Topic, p.Partition}, p.ErrorCode, p.ErrorMessage)
		}
	}
	for _, t := range req.Topics {
		var parts []requestItem[[]int32]
		for _, p := range t.Partitions {
			parts = append(parts, requestItem[[]int32]{itemKey{t.Topic, p.Partition}, p.Replicas}) // null cancels a move
		}
		emitParts(d, "topic.reassign", t.Topic, resultOf(resp.ErrorCode, resp.ErrorMessage), parts,
			func(parts []requestItem[[]int32]) Details { return Details{"replicas": byPartition(parts)} })
	}
}

func moveToDirs(d *describer, req *kmsg.AlterReplicaLogDirsRequest, resp *kmsg.AlterReplicaLogDirsResponse) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			d.answered(itemKey{t.Topic, p.Partition}, p.ErrorCode, nil)
		}
	}
	for _, dir := range req.Dirs {
		for _, t := range dir.Topics {
			emitParts(d, "topic.move-to-dir", t.Topic, nil, partitionParts(t.Topic, t.Partitions), func(parts []requestItem[struct{}]) Details {
				return Details{"dir": cut(dir.Dir, textBytesMax), "partitions": partitionsOf(parts)}
			})
		}
	}
}

func electLeaders(d *describer, req *kmsg.ElectLeadersRequest, resp *kmsg.ElectLeadersResponse) {
	unclean := req.ElectionType != 0
	if resp.ErrorCode != 0 {
		d.emit("cluster.elect-leaders", "", Details{"unclean": unclean}, resultOf(resp.ErrorCode, nil))
	}
	for _, t := range resp.Topics {
		var partitions []int32
		for _, p := range t.Partitions {
			partitions = append(partitions, p.Partition)
			d.answered(itemKey{t.Topic, p.Partition}, p.ErrorCode, p.ErrorMessage)
		}
		emitParts(d, "topic.elect-leaders", t.Topic, nil, partitionParts(t.Topic, partitions), func(parts []requestItem[struct{}]) Details {
			return Details{"unclean": unclean, "partitions": partitionsOf(parts)}
		})
	}
}

// endTransactions describes an administrator's abort. Brokers send their markers by rpc.Mark.
func endTransactions(d *describer, req *kmsg.WriteTxnMarkersRequest, resp *kmsg.WriteTxnMarkersResponse) {
	for _, m := range resp.Markers {
		for _, t := range m.Topics {
			for _, p := range t.Partitions {
				d.answered(itemKey{t.Topic, p.Partition}, p.ErrorCode, nil)
			}
		}
	}
	for _, m := range req.Markers {
		for _, t := range m.Topics {
			emitParts(d, "topic.end-transaction", t.Topic, nil, partitionParts(t.Topic, t.Partitions), func(parts []requestItem[struct{}]) Details {
				return Details{"producer_id": m.ProducerID, "commit": m.Committed, "partitions": partitionsOf(parts)}
			})
		}
	}
}

func updateFeatures(d *describer, req *kmsg.UpdateFeaturesRequest, resp *kmsg.UpdateFeaturesResponse) {
	if req.ValidateOnly {
		return
	}
	for _, r := range resp.Results {
		d.note(r.Feature, r.ErrorCode, r.ErrorMessage)
	}
	for _, f := range req.FeatureUpdates {
		// From v2 on, the response has no result for each feature.
		r := cmp.Or(d.resultFor(f.Feature, resp.ErrorCode, resp.ErrorMessage), resultOf(0, nil))
		d.emit("feature.set-level", f.Feature, Details{"level": f.MaxVersionLevel}, r)
	}
}

func unregisterBroker(d *describer, req *kmsg.UnregisterBrokerRequest, resp *kmsg.UnregisterBrokerResponse) {
	d.emit("broker.unregister", strconv.Itoa(int(req.BrokerID)), nil, resultOf(resp.ErrorCode, resp.ErrorMessage))
}

func unregisterController(d *describer, req *kmsg.UnregisterControllerRequest, resp *kmsg.UnregisterControllerResponse) {
	d.emit("broker.unregister-controller", strconv.Itoa(int(req.ControllerID)), nil, resultOf(resp.ErrorCode, resp.ErrorMessage))
}

func addVoter(d *describer, req *kmsg.AddRaftVoterRequest, resp *kmsg.AddRaftVoterResponse) {
	d.emit("broker.add-voter", strconv.Itoa(int(req.VoterID)), nil, resultOf(resp.ErrorCode, resp.ErrorMessage))
}

func removeVoter(d *describer, req *kmsg.RemoveRaftVoterRequest, resp *kmsg.RemoveRaftVoterResponse) {
	d.emit("broker.remove-voter", strconv.Itoa(int(req.VoterID)), nil, resultOf(resp.ErrorCode, resp.ErrorMessage))
}

package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// subtopologyIDBytesMax limits the id that each task is compared by. Kafka Streams uses numbers.
	subtopologyIDBytesMax = 64
	// topologyTopicsMax limits the names in a topology.
	topologyTopicsMax = 20_000
	// taskInputsMax limits the topics that tasks read, summed over all tasks. An answer lists them.
	taskInputsMax = 250_000
	// endpointsBytesMax limits that list, which repeats a topic's name for each member and
	// subtopology. An entry takes endpointTopicBytes without its name and its partitions.
	endpointsBytesMax, endpointTopicBytes = 16 << 20, 64
	// endpointHostBytesMax is the limit of DNS. An answer lists the hosts of all members.
	endpointHostBytesMax = 255
	// assignStepsMax limits members times tasks. The assignor compares each pair under the lock.
	assignStepsMax = 25_000_000

	tooLargeToAssign = "The group's members times its tasks may be at most %d. Use fewer stream threads, or split the application."
)

// assignable reports whether the assignor may run for so many members.
func (p *plan) assignable(t *topology, members int) bool {
	return members*p.count(t, 0) <= assignStepsMax
}

// assignRest returns the pause after new targets: several times as long as the assignor needs,
// or 0 if that is short. Otherwise each heartbeat could keep all other groups waiting again. tasks
// includes the standby tasks.
func assignRest(tasks, members int) time.Duration {
	// To sort and index a task takes as long as to compare taskSteps members.
	const taskSteps, stepRest, restMin = 250, 30 * time.Nanosecond, 50 * time.Millisecond
	if rest := time.Duration(tasks*(members+taskSteps)) * stepRest; rest >= restMin {
		return rest
	}
	return 0
}

// checkSentTopology is checkTopology with the limits that do not apply to a topology in the log.
func checkSentTopology(t *topology) *refusal {
	topics := 0
	for i := range t.Subtopologies {
		s := &t.Subtopologies[i]
		if len(s.SubtopologyID) > subtopologyIDBytesMax {
			return refuse(kerr.StreamsInvalidTopology, "The id of a subtopology has %d bytes. Use at most %d.", len(s.SubtopologyID), subtopologyIDBytesMax)
		}
		topics += len(s.SourceTopics) + len(s.RepartitionSinkTopics) + len(s.RepartitionSourceTopics) + len(s.StateChangelogTopics)
	}
	if topics > topologyTopicsMax {
		return refuse(kerr.StreamsInvalidTopology, "The topology names %d topics, at most %d are allowed. Split the application.", topics, topologyTopicsMax)
	}
	// A plan looks a name up for each index in a copartition group.
	if slices.ContainsFunc(TopologyTopics(t), func(name string) bool { return cutTopic(name) != name }) {
		return refuse(kerr.StreamsInvalidTopology, "The name of a topic in the topology is too long. Use at most 249 characters.")
	}
	return checkTopology(t)
}

// dropTopologyTags removes unknown tags, which would keep the whole request in memory.
func dropTopologyTags(t *topology) {
	t.UnknownTags = kmsg.Tags{}
	for i := range t.Subtopologies {
		s := &t.Subtopologies[i]
		s.UnknownTags = kmsg.Tags{}
		for j := range s.CopartitionGroups {
			s.CopartitionGroups[j].UnknownTags = kmsg.Tags{}
		}
		for _, infos := range [][]kmsg.TopicInfo{s.RepartitionSourceTopics, s.StateChangelogTopics} {
			for j := range infos {
				infos[j].UnknownTags = kmsg.Tags{}
				for k := range infos[j].Configs {
					infos[j].Configs[k].UnknownTags = kmsg.Tags{}
				}
			}
		}
	}
}

// topologyBytes is about the memory of a topology, with its plan and its index of readers.
func topologyBytes(t *topology) int64 {
	if t == nil {
		return 0
	}
	// Subtopologies and internal topics are large parts, and all others are small ones.
	const largeBytes, smallBytes = 512, 96
	n := len(appendTopology(nil, t))
	for i := range t.Subtopologies {
		s := &t.Subtopologies[i]
		n += largeBytes + smallBytes*(len(s.SourceTopics)+len(s.RepartitionSinkTopics)+len(s.CopartitionGroups))
		for _, info := range slices.Concat(s.RepartitionSourceTopics, s.StateChangelogTopics) {
			n += largeBytes + smallBytes*len(info.Configs)
		}
	}
	return int64(n)
}

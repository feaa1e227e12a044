package console

import (
	"cmp"
	"fmt"
	"slices"

	"tidewater/broker/admin"
	"tidewater/console/report"
	"tidewater/security/auth"
)

const (
	// A partition is hot if it gets hotFactor times the mean of its topic's other partitions, and at
	// least hotRateMin records per second.
	hotFactor  = 5
	hotRateMin = 100
	// findingsOfKindMax limits the partitions, and the groups, that the overview names.
	findingsOfKindMax = 8
)

// isHot looks at the last half minute. Producers without keys write to one partition for a while.
func isHot(p *report.Partition, t report.Topic) bool {
	others := float64(len(t.Led) - 1)
	return others > 0 && p.MeanRate >= hotRateMin && p.MeanRate >= hotFactor*(t.MeanRate-p.MeanRate)/others
}

// brokerNames returns "broker 3" or "brokers 2, 3".
func brokerNames(nodes []int32) string {
	if len(nodes) == 1 {
		return "broker " + listNodes(nodes)
	}
	return "brokers " + listNodes(nodes)
}

// The words of the reasons that the overview names. It reports brokers that are down by itself.
const slowWord, behindWord, hotWord = "slow", "replica behind", "hot"

// partitionReason finds out what is wrong with a partition. t has the reports on its topic.
func partitionReason(s admin.PartitionStatus, t report.Topic) reason {
	name, log, brokers := partitionName(s.Topic, s.Partition), t.Led[s.Partition], &link{Text: "See the brokers", URL: "/brokers"}
	where, behind := sentenceStart(name), t.Behind(s.Partition)
	switch {
	case s.Leader < 0 && len(s.Missing) > 0:
		return reason{tag{"no leader", "bad"}, fmt.Sprintf("%s cannot be written or read because it lacks %s.", where, brokerNames(s.Missing)),
			"Start the brokers that are down: a partition needs a majority of its replicas.", brokers}
	case s.Leader < 0:
		return reason{tag{"no leader", "bad"}, where + " cannot be written or read because it has no leader.",
			"An election takes seconds. If this stays, see the logs of its brokers.", brokers}
	case log != nil && log.Waiting >= report.SlowAfter:
		cause, remedy := "their commit", fmt.Sprintf("Check the load and the disk of its leader, broker %d.", log.Node)
		if len(log.Awaited) > 0 {
			cause, remedy = brokerNames(log.Awaited), "Check the disk, the network and the load of "+brokerNames(log.Awaited)+"."
		}
		if len(s.Replicas) == 2 {
			remedy += " With three replicas, writes do not wait for one slow broker: see 'tidewater partition replicas'."
		}
		return reason{tag{slowWord, "warn"}, fmt.Sprintf("%s is slow because writes wait %s for %s.",
			where, formatDuration(log.Waiting), cause), remedy, brokers}
	case len(s.Missing) > 0:
		return reason{tag{"replica missing", "warn"}, fmt.Sprintf("%s lacks a replica because it gets no answer from %s.", where, brokerNames(s.Missing)),
			"Start the brokers that are down. The partition works, but the loss of another broker can stop it.", brokers}
	case len(behind) > 0 && len(s.Adding) == 0: // a new replica is behind while it is copied
		return reason{tag{behindWord, "warn"}, fmt.Sprintf("%s is at risk because records take more than five seconds to reach %s.",
			where, brokerNames(behind)),
			"A broker that has just started catches up by itself. Otherwise check the disk, the network and the load of " + brokerNames(behind) + ".", brokers}
	case log != nil && isHot(log, t):
		return reason{tag{hotWord, "warn"}, fmt.Sprintf("%s is hot because producers send it %.0f %% of the topic's records.",
			where, 100*log.MeanRate/t.MeanRate),
			"One broker and one member of each group do that work alone. Look for a key that is much more frequent than the others.",
			&link{Text: "See its keys", URL: fmt.Sprintf("%s?partition=%d", topicURL(s.Topic, "messages"), s.Partition)}}
	}
	return reason{}
}

// reasonRank orders the reasons of partitions, the worst first.
func reasonRank(r reason) int {
	return -slices.Index([]string{hotWord, behindWord, "replica missing", slowWord, "no leader"}, r.Tag.Text)
}

// slowPartitions returns a finding for the worst partition of each topic that the visitor may
// describe, the worst first.
func slowPartitions(v *pageRequest, topics map[string]report.Topic) (all []finding) {
	statuses, _ := v.cluster.Admin.Partitions("") // only the name of a topic can be wrong
	type topicReason struct {
		reason
		topic string
	}
	var found []topicReason
	for _, s := range statuses {
		r := partitionReason(s, topics[s.Topic])
		if slices.Contains([]string{slowWord, behindWord, hotWord}, r.Tag.Text) && v.may(auth.Describe, auth.Topic, s.Topic) {
			found = append(found, topicReason{r, s.Topic})
		}
	}
	slices.SortStableFunc(found, func(a, b topicReason) int {
		return cmp.Or(reasonRank(a.reason)-reasonRank(b.reason), cmp.Compare(topics[b.topic].Rate, topics[a.topic].Rate))
	})
	named := map[string]bool{}
	for _, r := range found {
		if !named[r.topic] && len(all) < findingsOfKindMax {
			named[r.topic] = true
			all = append(all, finding{tag{"partition", "warn"}, r.Cause, r.Remedy, topicURL(r.topic, "partitions")})
		}
	}
	return all
}

// partitionsVerdict names the worst of a topic's partitions. rows have the worst first.
func partitionsVerdict(rows []partitionRow) *verdict {
	if len(rows) == 0 || rows[0].Why.Cause == "" {
		return nil
	}
	worst := rows[0].Why
	h := &verdict{Tone: worst.Tag.Tone, Headline: worst.Cause, Detail: worst.Remedy, Next: worst.Next}
	if others := slices.IndexFunc(append(rows[1:len(rows):len(rows)], partitionRow{}), func(r partitionRow) bool { return r.Why.Cause == "" }); others > 0 {
		h.Detail += " The list marks " + plural(int64(others), "more partition") + "."
	}
	return h
}

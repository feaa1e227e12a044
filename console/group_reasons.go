package console

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"tidewater/broker/kafka"
	"tidewater/console/members"
	"tidewater/console/report"
	"tidewater/internal/phrase"
)

const (
	// stableGapMax is how far below an open transaction a consumer that waits for it may have
	// committed. The offsets between are markers of earlier transactions, which consumers do not see.
	stableGapMax = 10
	// rateWindowMin is the shortest time over which rates are compared. Consumers commit only every few
	// seconds.
	rateWindowMin = 15 * time.Second
)

// reason says why something is slow or behind. The zero value means that nothing is wrong.
type reason struct {
	// Tag is a word or two for a table.
	Tag tag
	// Cause is one sentence with the partition and the reason. Remedy says what to do.
	Cause, Remedy string
	Next          *link
}

func partitionName(topic string, n int32) string { return fmt.Sprintf("partition %d of %s", n, topic) }

// lagInputs is what is known about a group in one partition.
type lagInputs struct {
	group *members.Group // nil if the console cannot describe its protocol
	row   *offsetRow
	// reading is the zero value if the coordinator does not follow the partition.
	reading   report.GroupProgress
	throttled bool // the partition's leader delays the member that reads it
	hot       bool // the partition gets far more records than the others of its topic
	// partitions counts those of the topics in which the group has an offset or a member.
	partitions int
}

func lagInputsOf(g *members.Group, row *offsetRow, partitions int, rs *report.Reports, topic report.Topic) lagInputs {
	f := lagInputs{group: g, row: row, partitions: partitions, hot: row.Log != nil && isHot(row.Log, topic)}
	if r := rs.Reading(row.Topic, row.Partition); r != nil {
		if f.reading = *r; r.Committed != row.Committed {
			f.reading.Still = 0 // the group has advanced since the measurement
		}
	}
	if m := row.member; m != nil && row.Log != nil {
		id := m.Client[:min(len(m.Client), kafka.ThrottledIDBytesMax)]
		f.throttled = rs.Throttles(row.Log.Node, report.Consumer{ClientID: id, Host: m.Host})
	}
	return f
}

// reason finds out why the group lags in the partition.
func (f lagInputs) reason() reason {
	row, log := f.row, f.row.Log
	where := sentenceStart(partitionName(row.Topic, row.Partition))
	because := func(word, cause, remedy string, next *link) reason {
		return reason{tag{word, "warn"}, where + " lags because " + cause + ".", remedy, next}
	}
	// Some lag is normal between two commits. Most reasons count only when records have waited long.
	late := row.Lag.Behind.Tone == "warn" || f.reading.Still >= lateAfter
	// Consumers that assign partitions to themselves commit without being members.
	advances := f.reading.Read > 0 && f.reading.Still < lateAfter
	next := row.Committed
	if log != nil {
		next = max(next, log.Start)
	}
	reader := "its consumer"
	if row.member != nil {
		reader = "the member " + phrase.Shorten(row.Reader, 60)
	}
	// The order matters: each case also makes the group look stuck or slow, so those two come last.
	switch {
	case log == nil:
		return reason{tag{"no leader", "bad"}, where + " cannot be read because it has no leader that answers.",
			"Start the brokers that are down.", &link{Text: "See the brokers", URL: "/brokers"}}
	case row.Lag.Records == 0 || row.Lag.Behind == behindByMarkers:
		return reason{}
	case f.group != nil && len(f.group.Members) == 0 && !advances:
		return because("no members", "the group has no members",
			"Start its consumers, or reset its offsets to skip the records. If nobody needs the group, run 'tidewater group delete'.", nil)
	case f.group != nil && groupState(f.group.State).Tone == "warn" && (row.member == nil || !advances):
		return because("rebalancing", "the group is rebalancing",
			"That usually takes seconds. If it stays, look for a member that keeps restarting, or that is too busy to poll (max.poll.interval.ms).", nil)
	case late && row.member == nil && !advances && f.assignmentsKnown():
		return because("not assigned", "no member reads it",
			"Check that the consumers still subscribe to "+row.Topic+". If they should not, the lag does no harm.", nil)
	case late && log.Undecided > 0 && next <= log.Stable() && log.Stable()-next <= stableGapMax:
		return because("open transaction", fmt.Sprintf("a transaction is open at offset %s, and read_committed consumers wait for it",
			formatCount(log.Stable())),
			"Let its producer commit, or restart that producer. Otherwise the transaction is aborted at its timeout.",
			&link{Text: "See the producer", URL: producersURL(row.Topic, row.Partition)})
	case f.throttled:
		return because("throttled", "a quota throttles "+reader, "Raise its consumer_byte_rate or request_percentage, or let it read less.",
			&link{Text: "See the quotas", URL: "/access/quotas"})
	case f.reading.Still >= lateAfter:
		return because("stuck", fmt.Sprintf("%s has committed nothing there for %s", reader, formatDuration(f.reading.Still)),
			fmt.Sprintf("See the log of that consumer: it may fail on the record at offset %s, or have paused the partition. Fix or restart it.",
				formatCount(next)),
			&link{Text: "See the record", URL: fmt.Sprintf("%s?from=offset&offset=%d&partition=%d",
				topicURL(row.Topic, "messages"), next, row.Partition)})
	case !late || !advances || f.reading.Window < rateWindowMin:
		return reason{}
	case f.reading.Read <= f.reading.Written:
		return because("too slow", fmt.Sprintf("%s reads %s while producers write %s",
			reader, formatRate(f.reading.Read), formatRate(f.reading.Written)), f.speedUp(), nil)
	}
	left := float64(row.Lag.Records) / (f.reading.Read - f.reading.Written)
	return reason{Tag: tag{"catching up", "accent"}, Cause: fmt.Sprintf("%s is catching up: %s reads %s while producers write %s.",
		where, reader, formatRate(f.reading.Read), formatRate(f.reading.Written)),
		Remedy: "At this speed it needs " + seconds(min(left, (1000*24*time.Hour).Seconds())) + "."}
}

// assignmentsKnown is false for groups whose assignments the console cannot decode.
func (f lagInputs) assignmentsKnown() bool {
	return f.group != nil && !f.group.Opaque
}

// speedUp says how a group can read a partition faster.
func (f lagInputs) speedUp() string {
	switch {
	case f.hot:
		return "This partition gets far more records than the others, so more members do not help. Spread the producers' keys, or make the consumer faster."
	case f.group != nil && len(f.group.Members) > 0 && len(f.group.Members) < f.partitions:
		return fmt.Sprintf("Add members: the group has %d for %s.", len(f.group.Members), plural(int64(f.partitions), "partition"))
	}
	return "Make the consumer faster, or add partitions with 'tidewater topic add-partitions' and a member for each."
}

func sentenceStart(text string) string { return strings.TrimSuffix(sentence(text), ".") }

// groupVerdict says whether a group keeps up, and if not, where and why. rows have the highest lag
// first. measured is the lag that its coordinator has measured, and err why the coordinator has not
// answered.
func groupVerdict(g *members.Group, rows []*offsetRow, total *lag, measured float64, err error) verdict {
	switch {
	case err != nil:
		return verdict{Tone: "bad", Headline: "The group's coordinator does not answer.", Detail: explain(err).text,
			Next: &link{Text: "See the brokers", URL: "/brokers"}}
	case g != nil && g.Type == "share":
		return verdict{Tone: "ok", Headline: "This share group has " + plural(int64(measured), "unfinished record") + ".",
			Detail: "Its members acknowledge each record, and commit no offsets."}
	}
	amount := fmt.Sprintf("The group is %s, with a lag of %s.", total.Behind.Text, plural(total.Records, "record"))
	if total.Records == 0 {
		amount = ""
	}
	var worst reason
	for _, row := range rows {
		if row.Why.Cause != "" && (worst.Cause == "" || urgency(row.Why.Tag) < urgency(worst.Tag)) {
			worst = row.Why
		}
	}
	switch {
	case worst.Cause != "":
		tone := map[string]string{"bad": "bad"}[worst.Tag.Tone]
		return verdict{Tone: cmp.Or(tone, "warn"), Headline: worst.Cause, Detail: strings.TrimSpace(amount + " " + worst.Remedy), Next: worst.Next}
	case total.Records == 0:
		return verdict{Tone: "ok", Headline: "The group is up to date.", Detail: "No record waits after its committed offsets."}
	}
	h := verdict{Tone: cmp.Or(total.Behind.Tone, "warn"), Headline: amount,
		Detail: sentenceStart(partitionName(total.next.Topic, total.next.Partition)) + " has the highest lag."}
	if h.Tone == "warn" {
		h.Detail += " The coordinator is measuring how the group advances, which takes up to a minute."
	}
	return h
}

// lateGroups returns a finding for each of the first groups that are more than a minute behind.
func lateGroups(rows []*groupRow) (all []finding) {
	for _, g := range rows {
		if g.Lag.Behind.Tone == "warn" && len(all) < findingsOfKindMax {
			all = append(all, finding{tag{"group", "warn"},
				fmt.Sprintf("The group %s is %s in %s.", phrase.Shorten(g.ID, 100), g.Lag.Behind.Text, partitionName(g.Lag.next.Topic, g.Lag.next.Partition)),
				"It has a lag of " + plural(g.Lag.Records, "record") + ". Its page says why.", g.URL})
		}
	}
	return all
}

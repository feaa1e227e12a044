package kafkaconfig

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidewater/internal/topicconfig"
)

// shareProperties are those of share groups (KIP-932).
func shareProperties() []Definition {
	session := integer(1).named("share.session.timeout.ms", "", "How long a member of this share group can go without a heartbeat before it is removed.")
	session.Broker, session.Above = "group.share.session.timeout.ms", "share.heartbeat.interval.ms"
	session.Least, session.Most = "group.share.min.session.timeout.ms", "group.share.max.session.timeout.ms"
	heartbeat := integer(1).named("share.heartbeat.interval.ms", "", "How often members of this share group send heartbeats.")
	heartbeat.Broker = "group.share.heartbeat.interval.ms"
	heartbeat.Least, heartbeat.Most = "group.share.min.heartbeat.interval.ms", "group.share.max.heartbeat.interval.ms"
	lock := integer(1000).named("share.record.lock.duration.ms", "",
		"How long a member of this share group can lock a record before others get it. The member can renew the lock.")
	lock.Broker = "group.share.record.lock.duration.ms"
	lock.Least, lock.Most = "group.share.min.record.lock.duration.ms", "group.share.max.record.lock.duration.ms"
	deliveries := integer(1).named("share.delivery.count.limit", "", "How often a record is delivered to this share group at most.")
	deliveries.Broker = "group.share.delivery.count.limit"
	deliveries.Least, deliveries.Most = "group.share.min.delivery.count.limit", "group.share.max.delivery.count.limit"
	locks := integer(1).named("share.partition.max.record.locks", "", "The maximum number of records of a partition that this share group can lock at a time.")
	locks.Broker = "group.share.partition.max.record.locks"
	locks.Least, locks.Most = "group.share.min.partition.max.record.locks", "group.share.max.partition.max.record.locks"
	reset := Definition{Type: topicconfig.String, Allowed: "earliest, latest or by_duration:PnDTnHnMn.nS, in at most 60 characters",
		check: func(v string) bool {
			_, _, ok := shareReset(v)
			return ok
		}}.named("share.auto.offset.reset", "latest", "Where this share group begins in a partition that it has not read yet. The first fetch decides.")
	isolation := Definition{Type: topicconfig.String, Allowed: "read_committed or read_uncommitted", check: func(v string) bool {
		return slices.Contains([]string{"read_committed", "read_uncommitted"}, v)
	}}.named("share.isolation.level", "read_uncommitted", "Whether this share group also gets records of transactions that are open or were aborted.")
	renew := boolean().named("share.renew.acknowledge.enable", "true", "Whether members of this share group can renew the lock on a record.")
	return []Definition{session, heartbeat, lock, deliveries, locks, reset, isolation, renew}
}

// shareBrokers are the broker properties that share groups go by.
func shareBrokers() []Definition {
	return []Definition{
		number(topicconfig.Int, 1, 1000).named("group.share.max.size", "200", "The maximum number of members of a share group."),
		integer(1).named("group.share.max.share.sessions",
			"2000", "The maximum number of members that read from one broker at a time. No client can take all places."),
		number(topicconfig.Int, 2, 10).named("group.share.delivery.count.limit", "5", "How often a record is delivered to a share group at most."),
		number(topicconfig.Int, 2, 5).named("group.share.min.delivery.count.limit", "2", "The lowest share.delivery.count.limit that a group can have."),
		number(topicconfig.Int, 5, 25).named("group.share.max.delivery.count.limit", "10", "The highest share.delivery.count.limit that a group can have."),
		number(topicconfig.Int, 100, 10_000).named("group.share.partition.max.record.locks",
			"2000", "The maximum number of records of a partition that a share group can lock at a time."),
		number(topicconfig.Int, 100, 2000).named("group.share.min.partition.max.record.locks",
			"100", "The lowest share.partition.max.record.locks that a group can have."),
		number(topicconfig.Int, 2000, 10_000).named("group.share.max.partition.max.record.locks",
			"4000", "The highest share.partition.max.record.locks that a group can have."),
		integer(1).named("group.share.session.timeout.ms", "45000", "How long a member of a share group can go without a heartbeat before it is removed."),
		integer(1).named("group.share.min.session.timeout.ms", "45000", "The shortest share.session.timeout.ms that a group can have."),
		integer(1).named("group.share.max.session.timeout.ms", "60000", "The longest share.session.timeout.ms that a group can have."),
		integer(1).named("group.share.heartbeat.interval.ms", "5000", "How often members of share groups send heartbeats."),
		integer(1).named("group.share.min.heartbeat.interval.ms", "5000", "The shortest share.heartbeat.interval.ms that a group can have."),
		integer(1).named("group.share.max.heartbeat.interval.ms", "15000", "The longest share.heartbeat.interval.ms that a group can have."),
		number(topicconfig.Int, 1000, 3_600_000).named("group.share.record.lock.duration.ms", "30000",
			"How long a member of a share group can lock a record before others get it."),
		number(topicconfig.Int, 1000, 30_000).named("group.share.min.record.lock.duration.ms", "15000",
			"The shortest share.record.lock.duration.ms that a group can have."),
		number(topicconfig.Int, 30_000, 3_600_000).named("group.share.max.record.lock.duration.ms", "60000",
			"The longest share.record.lock.duration.ms that a group can have."),
	}
}

// ShareReset is share.auto.offset.reset: the oldest record, or the first of so long
// ago; else the end of the log.
func (g Group) ShareReset() (earliest bool, back time.Duration) {
	earliest, back, _ = shareReset(g.Text("share.auto.offset.reset"))
	return earliest, back
}

func shareReset(v string) (earliest bool, back time.Duration, ok bool) {
	switch text, byDuration := strings.CutPrefix(v, "by_duration:"); {
	case byDuration:
		back, ok = duration(text)
		return false, back, ok
	default:
		return v == "earliest", 0, v == "earliest" || v == "latest"
	}
}

var iso8601 = regexp.MustCompile(`(?i)^P(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+(?:\.\d{1,9})?)S)?)?$`)

// durationBytesMax leaves no room for thousands of leading zeros, which each read of a share
// group's properties would parse again.
const durationBytesMax = 48

// duration reads an ISO 8601 duration as Java does, except for negative and very long ones.
func duration(text string) (d time.Duration, ok bool) {
	if len(text) > durationBytesMax {
		return 0, false
	}
	parts := iso8601.FindStringSubmatch(text)
	if parts == nil || strings.HasSuffix(strings.ToUpper(text), "T") || len(text) < 3 {
		return 0, false
	}
	for i, unit := range []time.Duration{24 * time.Hour, time.Hour, time.Minute, time.Second} {
		if parts[i+1] == "" {
			continue
		}
		n, err := strconv.ParseFloat(parts[i+1], 64)
		if err != nil || n*float64(unit) > float64(100*365*24*time.Hour) {
			return 0, false
		}
		d += time.Duration(n * float64(unit))
	}
	return d, true
}

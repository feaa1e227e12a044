package topicconfig

import (
	"strconv"
	"strings"
	"time"
)

// sameAsLocal is Kafka's -1 in remote.copy.lag.*: as local retention.
const sameAsLocal = -1

// copyProperties say when the segments of a tiered topic are uploaded (KIP-950, KIP-1241).
func copyProperties() []Definition {
	const early = " Tail objects still bring new records to the bucket within about a second. " +
		"The delay ends early if they cannot keep up, after 1,000 of them or 64 MiB of the partition, or if a disk runs short of space."
	return []Definition{
		boolean(func(s *Settings, b bool) { s.CopyDisabled = b }).named("remote.log.copy.disable", "false", Medium,
			"Whether a tiered topic stops uploading. What the bucket has stays readable. "+
				"New records stay on the local disks for retention.ms, and restores and read replicas lack them."),
		millis(sameAsLocal, func(s *Settings, d time.Duration) { s.CopyLag = d }).named("remote.copy.lag.ms", "0", Medium,
			"A sealed segment is uploaded when its newest record is this old, or when remote.copy.lag.bytes is reached. "+
				"0 uploads at once; -1 means local.retention.ms."+early, same("log.remote.copy.lag.ms")),
		long(sameAsLocal, func(s *Settings, n int64) { s.CopyLagBytes = n }).named("remote.copy.lag.bytes", "-1", Medium,
			"A sealed segment is uploaded when this many newer bytes follow it, or when remote.copy.lag.ms is reached. "+
				"0 uploads at once; -1 means local.retention.bytes. It has no effect while remote.copy.lag.ms is 0.", same("log.remote.copy.lag.bytes")),
	}
}

// checkCopy finds what is wrong with the copy properties of a tiered topic.
func checkCopy(s Settings, add func(name, reason, allowed string)) {
	resolveLocal(&s)
	if s.CopyLag > 0 && exceeds(int64(s.CopyLag), int64(s.LocalRetention)) {
		add("remote.copy.lag.ms", "is longer than local retention, which cannot remove a segment before its upload", "-1 or at most local.retention.ms")
	}
	if s.CopyLagBytes > 0 && exceeds(s.CopyLagBytes, s.LocalRetentionBytes) {
		add("remote.copy.lag.bytes", "is larger than local retention, which cannot remove a segment before its upload", "-1 or at most local.retention.bytes")
	}
	if !s.CopyDisabled {
		return
	}
	const name = "remote.log.copy.disable"
	if s.Iceberg.On() {
		add(name, "a table gets only records that the bucket has, so it would stop", "false, or true with tidewater.iceberg.mode=disabled")
	}
	if s.CleanupCompact {
		add(name, "a tiered topic is compacted in the bucket, so new records would never be compacted", "false, or true with cleanup.policy=delete")
	} else if s.LocalRetention != s.Retention || s.LocalRetentionBytes != s.RetentionBytes {
		add(name, "new records stay on the local disks, so local retention cannot be shorter than retention",
			"false, or true with local.retention.ms=-2 and local.retention.bytes=-2")
	}
}

// checkDefaultLags finds lags beyond local retention in valid defaults of topics. The faults have
// the names of the broker's properties.
func checkDefaultLags(defaults map[string]string) (faults []Fault) {
	for _, unit := range []string{"ms", "bytes"} {
		name, local := "remote.copy.lag."+unit, "local.retention."+unit
		lag, _ := strconv.ParseInt(strings.TrimSpace(defaults[name]), 10, 64) // 0 if it is not set
		most, err := strconv.ParseInt(strings.TrimSpace(defaults[local]), 10, 64)
		if err == nil && most >= 0 && lag > most {
			faults = append(faults, Fault{Name: "log." + name, Value: defaults[name], Reason: "is above log." + local, Allowed: "-1 or at most log." + local})
		}
	}
	return faults
}

// resolveCopy replaces Kafka's -1 in the lags. It follows resolveLocal.
func resolveCopy(s *Settings) {
	if s.CopyLag == sameAsLocal {
		s.CopyLag = s.LocalRetention
	}
	if s.CopyLagBytes == sameAsLocal {
		s.CopyLagBytes = s.LocalRetentionBytes
	}
}

// DelaysCopy reports whether the upload of a sealed segment waits (KIP-1241). age is that of its
// newest record, and newerBytes follow it in the log. Reaching either lag ends the wait. A segment
// does not wait if no lag could end the wait, or if its timestamp is in the future.
func (s *Settings) DelaysCopy(age time.Duration, newerBytes int64) bool {
	byTime, bySize := s.CopyLag != Unlimited, s.CopyLagBytes != Unlimited
	if byTime && (age >= s.CopyLag || age < 0) || bySize && newerBytes >= s.CopyLagBytes {
		return false
	}
	return byTime || bySize
}

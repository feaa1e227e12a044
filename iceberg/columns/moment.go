package columns

import (
	"bytes"
	"time"
)

const microsPerDay = 24 * 60 * 60 * 1_000_000

const dateBytes = len(time.DateOnly)

// two reads two digits.
func two(b []byte) int {
	if b[0]-'0' > 9 || b[1]-'0' > 9 {
		return -1
	}
	return int(b[0]-'0')*10 + int(b[1]-'0')
}

// parseDate reads YYYY-MM-DD as days since the Unix epoch.
func parseDate(b []byte) (int32, bool) {
	if len(b) != dateBytes || b[4] != '-' || b[7] != '-' {
		return 0, false
	}
	century, year, month, day := two(b), two(b[2:]), two(b[5:]), two(b[8:])
	if century < 0 || year < 0 || month < 1 || month > 12 || day < 1 || day > 31 {
		return 0, false
	}
	year += century * 100
	t := time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC)
	if t.Day() != day {
		return 0, false
	}
	return int32(t.Unix() / 86400), t.Unix()%86400 == 0
}

// parseTime reads a clock and a zone as microseconds of the day in UTC.
func parseTime(b []byte) (int64, bool) {
	micros, ok := clockInUTC(b)
	return (micros%microsPerDay + microsPerDay) % microsPerDay, ok
}

// parseMoment reads a date, with or without a clock and a zone, as microseconds since the Unix
// epoch. It accepts RFC 3339, and the variants that common languages and databases write. form is
// Date, LocalTimestamp or Timestamp, and 0 for any other text.
func parseMoment(b []byte) (micros int64, form Kind) {
	days, ok := parseDate(b[:min(len(b), dateBytes)])
	switch {
	case !ok:
		return 0, 0
	case len(b) == dateBytes:
		return int64(days) * microsPerDay, Date
	case b[dateBytes] != 'T' && b[dateBytes] != 't' && b[dateBytes] != ' ':
		return 0, 0
	}
	micros, rest, okClock := clock(b[dateBytes+1:])
	offset, okZone := zone(rest)
	if !okClock || !okZone {
		return 0, 0
	}
	if form = Timestamp; len(rest) == 0 {
		form = LocalTimestamp
	}
	return int64(days)*microsPerDay + micros - offset, form
}

// clockInUTC reads a clock and a zone. The result may be of the day before or after.
func clockInUTC(b []byte) (int64, bool) {
	micros, rest, okClock := clock(b)
	offset, ok := zone(rest)
	return micros - offset, ok && okClock
}

// clock reads hh:mm[:ss[.fraction]]. Digits beyond microseconds are cut off; second 60 does not
// fit.
func clock(b []byte) (micros int64, rest []byte, ok bool) {
	if len(b) < 5 || b[2] != ':' {
		return 0, nil, false
	}
	h, m := two(b), two(b[3:])
	if h < 0 || h > 23 || m < 0 || m > 59 {
		return 0, nil, false
	}
	micros, b = int64(h*3600+m*60)*1_000_000, b[5:]
	if len(b) < 3 || b[0] != ':' {
		return micros, b, true
	}
	s := two(b[1:])
	if s < 0 || s > 59 {
		return 0, nil, false
	}
	micros, b = micros+int64(s)*1_000_000, b[3:]
	if len(b) == 0 || b[0] != '.' && b[0] != ',' {
		return micros, b, true
	}
	unit, n := int64(100_000), 1
	for ; n < len(b) && b[n]-'0' <= 9; n++ {
		micros += int64(b[n]-'0') * unit
		unit /= 10
	}
	return micros, b[n:], n > 1
}

// zone reads Z, UTC, ±hh:mm, ±hhmm or ±hh as microseconds east of UTC. No zone is UTC.
func zone(b []byte) (int64, bool) {
	if len(b) > 1 {
		// Ruby and Go write a space before the offset. Java and Go write the zone's name after it.
		b = bytes.TrimPrefix(b, []byte(" "))
		if i := bytes.IndexAny(b, "[ "); i > 0 && isZoneName(b[i:]) {
			b = b[:i]
		}
		if string(b) == "UTC" {
			return 0, true
		}
	}
	if len(b) <= 1 {
		return 0, len(b) == 0 || b[0] == 'Z' || b[0] == 'z'
	}
	if len(b) != 3 && len(b) != 5 && (len(b) != 6 || b[3] != ':') || b[0] != '+' && b[0] != '-' {
		return 0, false
	}
	h, m := two(b[1:]), 0
	if len(b) > 3 {
		m = two(b[len(b)-2:])
	}
	if h < 0 || h > 23 || m < 0 || m > 59 {
		return 0, false
	}
	offset := int64(h*60+m) * 60 * 1_000_000
	if b[0] == '-' {
		offset = -offset
	}
	return offset, true
}

// isZoneName reports whether a text has the form of "[Europe/Paris]" or of " CEST".
func isZoneName(b []byte) bool {
	last := b[len(b)-1]
	if b[0] == '[' {
		return last == ']' && !bytes.ContainsRune(b, ' ') && (bytes.ContainsRune(b, '/') || string(b) == "[UTC]" || string(b) == "[GMT]")
	}
	// A log's level, such as INFO, must not pass for a name.
	isOther := func(r rune) bool { return r < 'A' || r > 'Z' }
	return string(b) == " UTC" || last == 'T' && len(b) >= len(" CET") && len(b) <= len(" CEST") && !bytes.ContainsFunc(b[1:], isOther)
}

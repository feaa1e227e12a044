package columns

import (
	"testing"
	"time"
)

// Times fit in the forms that common programs write. One without a zone is in UTC.
func TestTimesFitInTheirCommonForms(t *testing.T) {
	const noon, refused = 12*time.Hour + 30*time.Minute, time.Duration(-1)
	for text, want := range map[string]time.Duration{
		"12:30:00Z": noon, "12:30:00": noon, "12:30:01.5": noon + 1500*time.Millisecond, "12:30": noon, "12:30Z": noon,
		"12:30:00+0000": noon, "12:30:00+00": noon, "14:30+02": noon, "07:00:00.0-0530": noon, "18:00+05:30": noon,
		"12:30:01,5": noon + 1500*time.Millisecond, "12:30:00 UTC": noon, "13:30:00 +0100": noon, "13:30:00 +0100 CET": noon,
		"13:30+01:00[Europe/Paris]": noon, "12:30Z[UTC]": noon, "12:30 CET": refused, "12:30Z INFO": refused, "12:30Z[main]": refused,
		"": refused, "12": refused, "12:3": refused, "12:30:": refused, "12:30:0": refused, "12:30.5": refused, "12:30:00.": refused, "12:30:60": refused,
		"12:30+": refused, "12:30+0": refused, "12:30+000": refused, "12:30+00:": refused, "12:30+00:0": refused,
		"12:30+24": refused, "12:30+0060": refused, "12:30 ": refused,
	} {
		moment, form := parseMoment([]byte("1970-01-01T" + text))
		okMoment := form != 0
		clock, okClock := parseTime([]byte(text))
		if fits := want != refused; okMoment != fits || okClock != fits || fits && (moment != want.Microseconds() || clock != moment) {
			t.Errorf("%q is the date-time %d (%v) and the time %d (%v), want %v", text, moment, okMoment, clock, okClock, want)
		}
	}
}

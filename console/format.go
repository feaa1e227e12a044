package console

import (
	"fmt"
	"html/template"
	"math"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/phrase"
	"tidewater/security/auth"
)

// functions are those of the templates. The ones for numbers take any integer or float.
var functions = template.FuncMap{
	"static":   staticURL,
	"segment":  url.PathEscape,                                                // a name as one part of a path
	"short":    func(text string) string { return phrase.Shorten(text, 120) }, // for names that clients choose
	"nodes":    listNodes,
	"words":    words,
	"list":     func(items ...string) []string { return items },
	"join":     strings.Join,
	"bytes":    func(n any) string { return formatBytes(int64(number(n))) },
	"count":    func(n any) string { return formatCount(integer(n)) },
	"rate":     func(n any) string { return formatRate(number(n)) },
	"plural":   func(n any, noun string) string { return plural(integer(n), noun) },
	"duration": formatDuration,
	"ago":      formatAgo,
	"time":     formatTime,
}

func number(n any) float64 {
	return reflect.ValueOf(n).Convert(reflect.TypeFor[float64]()).Float()
}

func integer(n any) int64 { return reflect.ValueOf(n).Convert(reflect.TypeFor[int64]()).Int() }

// formatBytes returns a size in decimal units, with at most three digits: "48.2 MB".
func formatBytes(n int64) string {
	size, units := float64(n), []string{"B", "kB", "MB", "GB", "TB", "PB", "EB"}
	for math.Abs(size) >= 999.5 {
		size, units = size/1000, units[1:]
	}
	return shortNumber(size) + " " + units[0]
}

// shortNumber has one decimal below 100, unless that is 0.
func shortNumber(x float64) string {
	if math.Abs(x) >= 100 {
		return formatCount(int64(math.Round(x)))
	}
	return strings.TrimSuffix(strconv.FormatFloat(x, 'f', 1, 64), ".0")
}

// formatCount returns a number with commas: "51,204,118".
func formatCount(n int64) string { return humanize.Comma(n) }

// formatRate returns a number of records per second.
func formatRate(perSecond float64) string {
	if perSecond >= 10 {
		perSecond = math.Round(perSecond)
	}
	return shortNumber(perSecond) + " records/s"
}

// plural returns a number with its noun: "1 topic", "2 topics".
func plural(n int64, noun string) string { return phrase.Plural(n, noun) }

// formatDuration returns a time in the unit that fits: "8.1 ms", "6 min", "7 days".
func formatDuration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d == 0:
		return "0 s"
	case d < time.Second:
		return shortNumber(d.Seconds()*1000) + " ms"
	case d < 10*time.Second:
		return shortNumber(d.Seconds()) + " s"
	case d < time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 2*day:
		return shortNumber(d.Hours()) + " h"
	}
	return plural(int64(d/day), "day")
}

// formatAgo returns how long ago something was: "4 min ago".
func formatAgo(t time.Time) string {
	if d := time.Since(t); d >= time.Second {
		return formatDuration(d.Truncate(time.Second)) + " ago"
	}
	return "now"
}

// formatTime returns a time in UTC, so that people in different zones see the same page.
func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

// words turns a constant of Kafka's protocol into words: DESCRIBE_CONFIGS into "describe configs".
func words(constant fmt.Stringer) string {
	return strings.ReplaceAll(strings.ToLower(constant.String()), "_", " ")
}

func operationName(o auth.Operation) string      { return words(kmsg.ACLOperation(o)) }
func resourceName(kind auth.ResourceType) string { return words(kmsg.ACLResourceType(kind)) }

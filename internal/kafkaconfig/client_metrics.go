package kafkaconfig

import (
	"slices"
	"strings"
	"sync"

	"tidewater/internal/regexcost"
	"tidewater/internal/topicconfig"
)

// ClientMetrics are the properties of a subscription to clients' metrics
// (KIP-714). Brokers without a plugin that takes metrics keep them and ask no
// client for any; there is no such plugin here.
func ClientMetrics() Table { return clientMetrics() }

var clientMetrics = sync.OnceValue(func() Table {
	return table(
		number(topicconfig.Int, 100, 3_600_000).named("interval.ms", "300000", "How often clients are to send their metrics."),
		names(func(string) bool { return true }, "a comma-separated list without doubles").
			named("metrics", "", "Prefixes of the metrics that clients are to send; * is all."),
		matchList().named("match", "", "Which clients are meant, by what is known of them; all without it."),
	)
})

// matchable is what a client can be told by.
var matchable = []string{"client_instance_id", "client_id", "client_software_name", "client_software_version", "client_source_address", "client_source_port"}

// matchList is a list of patterns, which share the limits of one.
func matchList() Definition {
	d := names(isMatch, "a comma-separated list of NAME=REGULAR EXPRESSION, NAME being one of "+strings.Join(matchable, ", ")+"; at most 16 KiB")
	checkItems := d.check
	d.check = func(v string) bool { return regexcost.Check(v) == nil && checkItems(v) }
	return d
}

func isMatch(item string) bool {
	name, pattern, ok := strings.Cut(item, "=")
	if !ok || pattern == "" || strings.Contains(pattern, "=") || !slices.Contains(matchable, strings.TrimSpace(name)) {
		return false
	}
	_, err := regexcost.Parse(strings.TrimSpace(pattern))
	return err == nil
}

// names is a list without doubles whose items are all right.
func names(right func(string) bool, allowed string) Definition {
	return Definition{Type: topicconfig.List, Allowed: allowed, check: func(v string) bool {
		seen := map[string]bool{}
		for _, item := range topicconfig.SplitList(v) {
			if item == "" || seen[item] || !right(item) {
				return false
			}
			seen[item] = true
		}
		return true
	}}
}

// Subscription is what is set for one.
type Subscription map[string]string

// Text is the value of a property of ClientMetrics.
func (s Subscription) Text(name string) string { return clientMetrics().must(name).text(s) }

// Faults says what is wrong with the subscription's properties.
func (s Subscription) Faults() []topicconfig.Fault { return clientMetrics().faults(s) }

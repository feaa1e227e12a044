package main

import (
	"strings"
	"testing"
)

func TestQuotasAndLogLevelsChangeByCommand(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.keys[0]["log-format"] = "json"
	bs.start(0)
	for _, step := range [][2]string{
		{"quota set user=billing client-id=<default> producer_byte_rate=10MiB request_percentage=12.5", ""},
		{"quota delete user=billing client-id=<default> request_percentage", ""},
		{"quota list", "Clients Quota Value user=billing client-id=<default> producer_byte_rate 10485760"},
		{"cluster log-level debug --logger broker.kafka", "Broker Logger Level 1 broker.kafka DEBUG 1 root INFO"},
		{"cluster log-level default --logger broker.kafka", "Broker Logger Level 1 root INFO"},
		{"cluster log-level warn --node-id 1", "Broker Logger Level 1 root WARN"},
		{"cluster log-level default", "Broker Logger Level 1 root INFO"},
	} {
		if out := must(t, "", append(strings.Fields(step[0]), bs.kafka())...); strings.Join(strings.Fields(out), " ") != step[1] {
			t.Errorf("%s prints %q, want %q", step[0], out, step[1])
		}
	}
	bs.all[0].says(t, `"msg":"log level changed"`)
	refused(t, []string{"cluster", "log-level", "loud", bs.kafka()}, "broker 1", "DEBUG")
	refused(t, []string{"quota", "set", "user=billing", "speed=1", bs.kafka()}, "speed")
	refused(t, []string{"quota", "set", "user=billing", "producer_byte_rate=1MB", bs.kafka()}, "10MiB")
	refused(t, []string{"broker", "--log-format", "xml"}, "want text or json")
}

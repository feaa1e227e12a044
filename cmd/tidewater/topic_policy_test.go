package main

import (
	"strings"
	"testing"
)

// No slip of the hand drops a mask, and each refusal says what to do.
func TestPolicyMistakesAreExplained(t *testing.T) {
	t.Parallel()
	const masks, rules = "tidewater.policy.masks=", "tidewater.policy.rules="
	bs := newBrokers(t, 1, 1)
	bs.start(0)
	bs.whole(0, 1)
	refused(t, []string{"topic", "create", "t", "-c", masks + "card: remove", "-c", masks + "ssn: remove", bs.kafka(0)}, "given twice")
	must(t, "", "topic", "create", "t", "-c", masks+"card: remove", "-c", rules+"positive: value.n > 0", bs.kafka(0))
	for property, advice := range map[string]string{
		masks + "ssn: remove":               "repeat the present entries ('card: remove')",
		rules + "small: value.n < 9":        "would remove the entry for positive",
		masks + "card: remove; ssn: remove": `its rules "positive: value.n > 0" would read the original`,
		masks + "value.card: remove":        "so write card",
		rules + "positive: n > 0":           "a field is value.NAME",
		rules + "positive: value.n = 1":     "compare with ==",
		"tidewater.policy.mask=a: remove":   `did you mean "tidewater.policy.masks"`,
	} {
		refused(t, []string{"topic", "alter", "t", "--set", property, bs.kafka(0)}, advice)
	}
	must(t, "", "topic", "alter", "t", "--set", masks+"card: remove; ssn: remove", "--keep-rules", bs.kafka(0))
	must(t, "", "topic", "alter", "t", "--set", masks+"name: remove", "--keep-rules", "--replace-policy", bs.kafka(0))
	if _, said, _ := cli(t, `{"n": 0}`, "produce", "t", bs.kafka(0)); !strings.Contains(said, "the rules 'positive: value.n > 0'") {
		t.Errorf("a record that breaks a rule: %s", said)
	}

	// Rules that only count would show a masked field in the metrics.
	const trial = "tidewater.policy.trial.rules"
	must(t, "", "topic", "create", "u", "-c", trial+"=odd: value.pin % 2 == 1", bs.kafka(0))
	refused(t, []string{"topic", "alter", "u", "--set", masks + "pin: remove", "--keep-rules", bs.kafka(0)}, "the rules odd would read the original")
	must(t, "", "topic", "alter", "u", "--set", masks+`pin: replace "`+strings.Repeat("*", 300)+`"`,
		"--unset", trial, "--set", "max.message.bytes=200", bs.kafka(0))
	must(t, `{"pin": 1}`, "produce", "u", bs.kafka(0)) // only the mask makes it too large
}

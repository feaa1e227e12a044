package topicconfig

import (
	"fmt"
	"maps"
	"strings"
	"testing"
)

func TestPolicyIsParsed(t *testing.T) {
	s, faults := Parse(map[string]string{
		"redpanda.value.schema.id.validation": "True", PolicyValueStrategy: strategyPackage + "RecordNameStrategy",
		PolicyRules: `a: value.x == "p;q:\";" ;` + "\n" + `b-2: value.y ? 'a;' == key : false;`,
		PolicyMasks: `user."e.mail": hash; *.card: replace "x; y"; n: remove; id: hash "people"`,
	})
	const want = `{{false TopicNameStrategy} {true RecordNameStrategy} false [{a value.x == "p;q:\";"} {b-2 value.y ? 'a;' == key : false}] [] false `
	if len(faults) != 1 || !strings.Contains(faults[0].Reason, "entry 3 can match the same field as entry 2") {
		t.Errorf("faults: %v", faults)
	}
	if got := fmt.Sprint(s.Policy); !strings.HasPrefix(got, want) {
		t.Errorf("got %s", got)
	}
	masks, err := parseMasks(`user."e.mail": hash; *.card: replace "x; y"`)
	if got := fmt.Sprintf("%q", masks); err != nil || got != `[{["user" "e.mail"] "hash" ""} {["*" "card"] "replace" "\"x; y\""}]` {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestFaultyPoliciesAreRefused(t *testing.T) {
	for name, values := range map[string][]string{
		PolicyRules: {"value.x > 0", "a:", "a b: true", "a: true; a: false", "a: " + strings.Repeat("1", 2000), strings.Repeat("a: true;", 17)},
		PolicyMasks: {"card", "card: hide", "card: replace", "card: replace x", "card: replace {}", "card: replace null", "card: remove 1", "card: hash 1",
			"$.card: remove", "value.card: remove", "items[*].card: remove", "a,b: remove", "a..b: remove", "a: remove; A.b: hash", `"a: remove`},
		PolicyValueStrategy: {"Other"},
		PolicyHashKey:       {"secret"},
	} {
		for _, value := range values {
			if _, faults := Parse(map[string]string{name: value}); len(faults) != 1 {
				t.Errorf("%s=%s has the faults %v", name, value, faults)
			}
		}
	}
}

func TestWhichChangesWeakenAPolicy(t *testing.T) {
	type props = map[string]string
	checks := props{PolicyValueSchema: "true", PolicyKeySchema: "true", PolicyPayload: "true", PolicyRules: "a: key != null"}
	masks := props{PolicyMasks: "a: hash; b: remove"}
	for _, c := range []struct {
		old, change props
		weakens     bool
	}{
		{nil, checks, false},
		{nil, masks, false},
		{nil, props{PolicyMasks: `a: hash "shared"`}, true},
		{checks, props{PolicyRules: "b: true;a:key != null"}, false},
		{checks, props{PolicyTrialRules: "b: true"}, false},
		{checks, props{PolicyRules: "a: true"}, true},
		{checks, props{PolicyMode: "count"}, true},
		{checks, props{PolicyPayload: "false"}, true},
		{checks, props{PolicyKeySchema: "false"}, true},
		{checks, props{PolicyValueStrategy: "RecordNameStrategy"}, true},
		{checks, masks, true},
		{Merge(checks, props{PolicyMode: "count"}), props{PolicyRules: ""}, false},
		{masks, props{PolicyMasks: "c: remove; b: remove; a: hash"}, false},
		{masks, props{PolicyMasks: "a: hash"}, true},
		{masks, props{PolicyMasks: "a: hash; b: hash"}, true},
		{masks, props{PolicyHashKey: "0123456789abcdef"}, true},
		{masks, props{PolicyTrialRules: "guess: value.a == 'x'"}, true},
		{masks, props{"retention.ms": "1"}, false},
	} {
		old, _ := Parse(c.old)
		now, faults := Parse(Merge(c.old, c.change))
		if how := now.Policy.Weakens(old.Policy); len(faults) > 0 || (how != "") != c.weakens {
			t.Errorf("%v on %v: %q, %v", c.change, c.old, how, faults)
		}
		if now.Policy.On() && !MayHavePolicy(Merge(c.old, c.change)) {
			t.Errorf("the produce path would miss %v on %v", c.change, c.old)
		}
	}
}

func TestOmittedPolicyIsKept(t *testing.T) {
	own := map[string]string{PolicyMasks: "a: remove", PolicyValueSchema: "true", "retention.ms": "1"}
	got := KeepPolicy(own, map[string]string{"redpanda.value.schema.id.validation": "false"})
	if !maps.Equal(got, map[string]string{PolicyMasks: "a: remove", "redpanda.value.schema.id.validation": "false"}) {
		t.Errorf("got %v", got)
	}
}

// Two equal labels, or one that is not UTF-8, would break all metrics of the broker.
func TestNamesOfMasksDiffer(t *testing.T) {
	for want, path := range map[string][]string{`a.b`: {"a", "b"}, `"a.b"`: {"a.b"}, `*."\xff"`: {"*", "\xff"}} {
		if got := (Mask{Path: path}).Name(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestFoldedNamesAreEqualAsInEqualFold(t *testing.T) {
	names := []string{"k", "K", "\u212a", "i", "I", "İ", "ı", "θ", "Θ", "ϑ", "ϴ", "ß", "ẞ", "ss", "1", "\xff", "\ufffd"}
	folded := foldCase(names)
	for i, a := range names {
		for j, b := range names {
			if got := folded[i] == folded[j]; got != strings.EqualFold(a, b) {
				t.Errorf("%q and %q are equal: %v", a, b, got)
			}
		}
	}
}

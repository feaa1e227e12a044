package kerberos

import (
	"os"
	"strings"
	"testing"
)

// Rules map principals as Kafka's do, except that another realm needs a rule that names it.
func TestRules(t *testing.T) {
	cases, err := os.ReadFile("testdata/rules.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(cases)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		fields := strings.Split(strings.TrimSpace(line), " | ")
		rules, err := ParseRules(strings.Split(fields[0], ","))
		if err != nil {
			t.Fatal(err)
		}
		parts, realm, _ := strings.Cut(fields[1], "@")
		got := "-"
		p, err := rules.principal(name{strings.Split(parts, "/"), realm}, "EXAMPLE.COM")
		if err == nil {
			got = p.User()
		}
		if got != fields[len(fields)-1] {
			t.Errorf("got %q, %v for: %s", got, err, line)
		}
	}
}

// A name with a separator inside a part must not pass as another principal.
func TestAmbiguousNamesHaveNoUser(t *testing.T) {
	rules, err := ParseRules([]string{"RULE:[1:$1@$0](admin@EXAMPLE.COM.*)s/@.*//", "RULE:[1:$1]s/x//", "DEFAULT"})
	if err != nil {
		t.Fatal(err)
	}
	for _, parts := range [][]string{
		nil, {""}, {"x"}, {"admin@EXAMPLE.COM"}, {"admin/host"}, {"admin", ""}, {"admin", "a", "b"}, {"admin\n"}, {strings.Repeat("a", nameBytesMax)},
	} {
		if p, err := rules.principal(name{parts, "EXAMPLE.COM"}, "EXAMPLE.COM"); err == nil {
			t.Errorf("%q is %s", parts, p)
		}
	}
}

func TestInvalidRulesAreRefused(t *testing.T) {
	for _, text := range []string{
		"", "default", "RULE:^CN=(.*)$/$1/", "RULE:[0:$0]", "RULE:[1:$2]", "RULE:[1:$]", "RULE:[1:$1]([)", "RULE:[1:$1]s/(//", "RULE:[1:$1] DEFAULT",
	} {
		if _, err := ParseRules([]string{text}); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

// Unicode maps these four letters to i, k, I and S.
func TestCaseOfOtherLettersStays(t *testing.T) {
	const others = "\u0130\u212a\u0131\u017f"
	for text, want := range map[string]string{"RULE:[1:$1]/L": "ab", "RULE:[1:$1]/U": "AB"} {
		rules, _ := ParseRules([]string{text})
		if p, err := rules.principal(name{[]string{"aB" + others}, "R"}, "R"); err != nil || p.User() != want+others {
			t.Errorf("%s returns %q, %v", text, p, err)
		}
	}
}

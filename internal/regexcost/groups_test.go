package regexcost

import (
	"errors"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidewater/internal/testalloc"
)

func TestGroupsTakeNoMemoryInAMatch(t *testing.T) {
	expression, err := Compile(strings.Repeat("(?:a?){1000}", 4) + "b" + strings.Repeat("()", 2000))
	if err != nil {
		t.Fatal(err)
	}
	if got := testalloc.Allocated(func() { expression.MatchString("aaa") }); got > 4<<20 {
		t.Errorf("a match allocates %d MiB", got>>20)
	}
}

func TestMisreadClassIsRefused(t *testing.T) {
	for _, text := range []string{`[+-[:alpha:](a)]`, `[+-[:alpha:][](]`, `[+-[:alpha:](a)][+-[:alpha:][](]`} {
		if got, err := LimitGroups(text, 0); !errors.Is(err, ErrGroups) {
			t.Errorf("%s becomes %s: %v", text, got, err)
		}
	}
}

// Go's own matcher, with all groups, gives the expected positions.
func TestLimitedExpressionHasTheSameMatches(t *testing.T) {
	pieces := strings.Fields(`( ( ( ) ) ) () (a) (?: (?i) (?i: (?P<x> (?<y> [ [^ ] [(] []] [:alpha:] \( \) \\ \[ \] \Q \E \pL | * ? {2} a A : -a ^ $`)
	random, valid := rand.New(rand.NewPCG(1, 1)), 0
	join := func(from []string, n int) (text string) {
		for range random.IntN(n) {
			text += from[random.IntN(len(from))]
		}
		return text
	}
	for range 100_000 {
		text, groups := join(pieces, 9), random.IntN(2)
		whole, err := regexp.Compile(text)
		if err != nil {
			continue
		}
		valid++
		limited, err := LimitGroups(text, groups)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		expression := regexp.MustCompile(limited)
		if expression.NumSubexp() != min(groups, whole.NumSubexp()) {
			t.Fatalf("%s becomes %s, with a limit of %d groups", text, limited, groups)
		}
		for range 8 {
			in := join(strings.Split(`aaA()?:[]\`, ""), 6)
			got, want := expression.FindStringSubmatchIndex(in), whole.FindStringSubmatchIndex(in)
			if !slices.Equal(got, want[:min(len(want), 2+2*groups)]) {
				t.Fatalf("in %q, %s finds %v, but %s finds %v", in, text, want, limited, got)
			}
		}
	}
	if valid < 10_000 {
		t.Errorf("only %d expressions are valid", valid)
	}
}

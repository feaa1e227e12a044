package regexcost

import (
	"errors"
	"strings"
	"testing"
)

func TestWideRangesWithoutCaseAreRefused(t *testing.T) {
	for text, want := range map[string]error{
		`(?i)orders-[a-zà-ÿа-я\x{4e00}-\x{9fa5}]+`: nil,
		`[B-\x{1e942}B-\x{1e942}]`:                 nil,
		`(?i)[B-\x{1e942}B-\x{0001e942}]`:          ErrFolded,
		"(?si:[B-\U0001e942B-\U0001e942])":         ErrFolded,
	} {
		if _, err := Parse(text); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", text, err, want)
		}
	}
}

func TestLongExpressionsAreRefused(t *testing.T) {
	dots := strings.Repeat(".", 20_000)
	for _, text := range []string{dots + "a|" + dots + "b", "[" + strings.Repeat("[:a", 20_000)} {
		if _, err := Parse(text); !errors.Is(err, ErrLong) {
			t.Errorf("%.20s: %.100v", text, err)
		}
	}
}

func TestManyUnicodeClassesAreRefused(t *testing.T) {
	for pairs, want := range map[int]error{classesMax / 2: nil, classesMax/2 + 1: ErrClasses} {
		if _, err := Parse("(?i)[" + strings.Repeat(`\PL\pL`, pairs) + "]"); !errors.Is(err, want) {
			t.Errorf("%d pairs: %v, want %v", pairs, err, want)
		}
	}
}

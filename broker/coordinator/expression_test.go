package coordinator

import (
	"strings"
	"testing"

	"tidewater/internal/testalloc"
)

// Shows that an expression which would keep the coordinator from all other groups for
// seconds is refused before it is compiled, and that those of every day are not.
func TestExpressionsAreBounded(t *testing.T) {
	for expression, fits := range map[string]bool{
		`flights-.*`: true, `(eu|us)\.[a-z]{2,40}\.orders`: true, `\pL+`: true, `.{1,1000}`: true,
		strings.Repeat("name|", 500):        true,
		strings.Repeat(".{0,1000}", 5):      false,
		strings.Repeat("(?:a{30}){30}", 10): false,
		strings.Repeat(".?", 3000):          false,
	} {
		if _, err := Expression(expression); (err == nil) != fits {
			t.Errorf("%.30s: %v", expression, err)
		}
	}
}

// For an anchored pattern, Go can copy a class of characters into each of its steps.
func TestExpressionStoresALargeClassOnce(t *testing.T) {
	const text = `[\pL\pM\pN\pS]{990}`
	if bytes := testalloc.Allocated(func() { Expression(text) }); bytes > 1<<20 {
		t.Errorf("the expression allocates %d bytes", bytes)
	}
	re, err := Expression(text)
	if err != nil || !re.MatchString(strings.Repeat("a", 990)) || re.MatchString(strings.Repeat("a", 991)) {
		t.Errorf("the expression must match only whole names: %v", err)
	}
}

package coordinator

import (
	"fmt"
	"regexp"

	"tidewater/internal/regexcost"
)

// expressionMax limits a regular expression, in bytes and in steps. It is compiled and compared
// with very many names, maybe while the coordinator serves no other client. With an expression of 9
// kB that can take seconds.
const expressionMax = 4096

var errExpression = fmt.Errorf("it is too large: at most %d bytes and characters to be compared are allowed", expressionMax)

// Expression reads a client's regular expression, which has to match a whole name. Go's
// syntax is RE2's, as is Kafka's.
func Expression(text string) (*regexp.Regexp, error) {
	if len(text) > expressionMax {
		return nil, errExpression
	}
	parsed, err := regexcost.Parse(text)
	if err != nil {
		return nil, err // in words of what the client wrote
	}
	if regexcost.Steps(parsed) > expressionMax {
		return nil, errExpression
	}
	return regexcost.Compile(`^(?:` + text + `)$`)
}

package bundle

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	// removed replaces a secret.
	removed = "[removed]"
	// secretBytesMin: a shorter value occurs in any text, so its removal would only destroy the text.
	secretBytesMin = 4
	// secretWords occur in the names of settings, variables and parameters that have a secret.
	secretWords = `secret|passw(?:or)?d|credential|signature|(?:access|account|storage|api|private)[-_]?key`
)

// redactor removes secrets from text.
type redactor struct {
	known    *strings.Replacer
	patterns []*regexp.Regexp // each keeps its first group, and removes the rest of its match
}

// newRedactor returns a redactor for these values, and for all that looks like a secret.
func newRedactor(secrets []string) *redactor {
	var forms []string
	for _, s := range secrets {
		if len(s) >= secretBytesMin {
			// A log line quotes its values, and an error in it may have quoted them before.
			forms = append(forms, s, escaped(s), escaped(escaped(s)), url.QueryEscape(s))
		}
	}
	// One secret may begin with another.
	slices.SortFunc(forms, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	var pairs []string
	for _, f := range forms {
		pairs = append(pairs, f, removed)
	}
	r := &redactor{known: strings.NewReplacer(pairs...)}
	for _, p := range []string{
		// A client can make a broker log the first line of a key. That must not remove later lines.
		`()-----BEGIN [A-Z ]*PRIVATE KEY-----(?:[A-Za-z0-9+/=\s]|\\+[nrt])*(?:-----END [A-Z ]*PRIVATE KEY-----)?`,
		`(://[^\s/:@"]*:)[^\s/"]+(@)`,
		`(?i)(\b(?:bearer|basic) )[\w.~+/=-]{12,}`,
		`()\beyJ[\w-]+\.[\w-]+\.[\w-]*`, // a JSON Web Token
		`(?i)((?:` + secretWords + `|token|(?:\b|u0026)sig)(?:[-_]?(?:key|id))?=")(?:[^"\\\n]|\\.)+(")`,
		`(?i)((?:` + secretWords + `|token|(?:\b|u0026)sig)(?:[-_]?(?:key|id))?=(?:\\+")?)[^\s&;"\\]+`,
	} {
		r.patterns = append(r.patterns, regexp.MustCompile(p))
	}
	return r
}

func escaped(s string) string {
	quoted := strconv.Quote(s)
	return quoted[1 : len(quoted)-1]
}

func (r *redactor) redact(text string) string {
	text = r.known.Replace(text)
	for _, p := range r.patterns {
		text = p.ReplaceAllString(text, "${1}"+removed+"${2}")
	}
	return text
}

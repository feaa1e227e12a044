package connect

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Hidden stands for a secret, in properties and in messages.
const Hidden = "[hidden]"

const (
	// secretBytesMin: a shorter text occurs in any message, so it is not removed from messages.
	secretBytesMin = 4
	// secretPartsMax limits the texts that a scrubber searches for, and scrubBytesMax the text that it
	// searches. A worker chooses both.
	secretPartsMax, scrubBytesMax = 2000, 64 << 10

	secretWords = `secret|passw(?:or)?d|passphrase|pwd|credential|token|signature|(?:access|account|api|private|license|shared)[-_.]?key`
)

var (
	// secretName matches the names of properties whose values are secrets.
	secretName = regexp.MustCompile(`(?i)` + secretWords +
		`|jaas|user\.?info|authorization|connection[-_.]?string|webhook|keyfile|(?:^|[-_.])(?:key|pass|auth|headers)$`)
	// secretPatterns find a secret inside any text. It is the first group.
	secretPatterns = []*regexp.Regexp{
		regexp.MustCompile(`://[^\s/:@"]*:([^\s"]+)@`),
		regexp.MustCompile(`(?i)jdbc:oracle:\w+:[^\s/@]+/([^\s@]+)@`),
		regexp.MustCompile(`(?i)(?:` + secretWords + `|\bsig)(?:"\s*:|\s*=)\s*("(?:[^"\\]|\\.)+"|'[^']+'|[^\s&;"']+)`),
		regexp.MustCompile(`(?i)\b(?:bearer|basic) ([\w.~+/=-]{16,})`),
		regexp.MustCompile(`-----BEGIN [A-Z ]*PRIVATE KEY-----((?:[A-Za-z0-9+/=\s]|\\n)+)`),
	}
	// reference matches a value that a config provider of the worker replaces (KIP-297).
	reference = regexp.MustCompile(`^\$\{[\w.-]+:[^{}]*\}$`)
)

// looksSecret reports whether the name or the value of a property indicates a secret.
func looksSecret(name, value string) bool {
	return secretName.MatchString(name) || slices.ContainsFunc(secretPatterns, func(p *regexp.Regexp) bool { return p.MatchString(value) })
}

// scrubber removes secrets from messages.
type scrubber struct {
	known *strings.Replacer // nil if there are too many secrets
}

// newScrubber returns a scrubber for these secrets, and for all that looks like one.
func newScrubber(secrets []string) scrubber {
	var parts []string
	for _, s := range secrets {
		// A message may quote only a line of a key, or only the password of a URL.
		found := strings.SplitN(s, "\n", secretPartsMax+1)
		for _, p := range secretPatterns {
			for _, m := range p.FindAllStringSubmatch(s, secretPartsMax+1) {
				found = append(found, strings.Trim(m[1], `"'`))
			}
		}
		for _, part := range found {
			if part = strings.TrimSpace(part); len(part) >= secretBytesMin {
				parts = append(parts, part, url.QueryEscape(part))
			}
		}
		if len(parts) > secretPartsMax {
			return scrubber{}
		}
	}
	// One secret may begin with another, and the replacer prefers earlier pairs.
	slices.SortFunc(parts, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	var pairs []string
	for _, part := range parts {
		pairs = append(pairs, part, Hidden)
	}
	return scrubber{strings.NewReplacer(pairs...)}
}

func (s scrubber) scrub(text string) string {
	if s.known == nil {
		return Hidden
	}
	if len(text) > scrubBytesMax {
		// A cut inside a line could leave the first half of a secret.
		text = text[:strings.LastIndexByte(text[:scrubBytesMax], '\n')+1] + "… (the rest is in the worker's log)"
	}
	text = s.known.Replace(text)
	for _, p := range secretPatterns {
		var out strings.Builder
		end := 0
		for _, m := range p.FindAllStringSubmatchIndex(text, -1) {
			out.WriteString(text[end:m[2]] + Hidden)
			end = m[3]
		}
		text = out.String() + text[end:]
	}
	return text
}

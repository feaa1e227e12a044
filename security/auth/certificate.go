package auth

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"regexp"
	"strings"
)

// CertificateNames turns the name in a client's certificate into a principal by
// rules in Kafka's form (ssl.principal.mapping.rules). The first rule that fits
// the whole name holds:
//
//	RULE:^CN=(.*?),OU=ops.*$/$1/L,RULE:^CN=(.*?),.*$/$1/,DEFAULT
//
// L and U make ASCII letters lower or upper case. DEFAULT is the name as it is, and
// so is a name that no rule fits.
type CertificateNames struct{ rules []nameRule }

type nameRule struct {
	pattern *regexp.Regexp // nil for DEFAULT
	to      string
	fold    func(string) string
}

// ParseCertificateNames parses rules. Without any, it is DEFAULT.
func ParseCertificateNames(text string) (*CertificateNames, error) {
	names := &CertificateNames{}
	rest := strings.TrimLeft(text, " ,\n")
	for rest != "" {
		if after, ok := strings.CutPrefix(rest, "DEFAULT"); ok && (after == "" || strings.ContainsRune(" ,\n", rune(after[0]))) {
			names.rules = append(names.rules, nameRule{})
			rest = strings.TrimLeft(after, " ,\n")
			continue
		}
		rule, ok := strings.CutPrefix(rest, "RULE:")
		pattern, more, first := cutSlash(rule)
		to, after, second := cutSlash(more)
		fold, next, _ := strings.Cut(after, ",")
		if !ok || !first || !second {
			return nil, fmt.Errorf("%q: want RULE:PATTERN/REPLACEMENT/, RULE:…/…/L, RULE:…/…/U or DEFAULT, with commas between them", rest)
		}
		r, err := newNameRule(pattern, to, strings.TrimSpace(fold))
		if err != nil {
			return nil, err
		}
		names.rules = append(names.rules, r)
		rest = strings.TrimLeft(next, " ,\n")
	}
	return names, nil
}

// cutSlash splits s at the first slash that has no backslash before it.
func cutSlash(s string) (before, after string, found bool) {
	for i := 0; i < len(s); i++ {
		switch s[i] {
		case '\\':
			i++
		case '/':
			return s[:i], s[i+1:], true
		}
	}
	return s, "", false
}

// groupNumber matches $1 and the like. Go would read the letters after it as a part of the name.
var groupNumber = regexp.MustCompile(`\$(\d)`)

func newNameRule(pattern, to, fold string) (nameRule, error) {
	compiled, err := regexp.Compile(`^(?:` + pattern + `)$`)
	if err != nil {
		return nameRule{}, fmt.Errorf("pattern %q: %w", pattern, err)
	}
	r := nameRule{pattern: compiled, to: groupNumber.ReplaceAllString(strings.ReplaceAll(to, `\`, ""), "$${$1}")}
	switch fold {
	case "":
	case "L":
		r.fold = LowerASCII
	case "U":
		r.fold = UpperASCII
	default:
		return r, fmt.Errorf("%q after the last slash: want L, U or nothing", fold)
	}
	return r, nil
}

// Principal returns the principal for a certificate.
func (n *CertificateNames) Principal(c *x509.Certificate) Principal {
	return UserPrincipal(n.name(distinguishedName(c)))
}

func (n *CertificateNames) name(dn string) string {
	for _, r := range n.rules {
		if r.pattern == nil {
			return dn
		}
		at := r.pattern.FindStringSubmatchIndex(dn)
		if at == nil {
			continue
		}
		name := string(r.pattern.ExpandString(nil, r.to, dn, at))
		if r.fold != nil {
			name = r.fold(name)
		}
		return name
	}
	return dn
}

// distinguishedName returns a subject in the form of RFC 2253, with the most specific part first:
// "CN=alice,OU=ops,O=tide".
func distinguishedName(c *x509.Certificate) string {
	var parts pkix.RDNSequence
	if rest, err := asn1.Unmarshal(c.RawSubject, &parts); err != nil || len(rest) > 0 {
		return c.Subject.String()
	}
	return parts.String()
}

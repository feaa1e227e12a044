package kerberos

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"tidewater/security/auth"
)

// name is a Kerberos principal. kafka/broker-1.example@EXAMPLE.COM has two parts.
type name struct {
	parts []string
	realm string
}

// nameBytesMax limits a principal. A part can be a host name, which has up to 253 bytes.
const nameBytesMax = 600

// String returns the usual form. It cuts a name that is too long, since clients can send any name.
func (n name) String() string {
	text := strings.Join(n.parts, "/") + "@" + n.realm
	if len(text) > nameBytesMax {
		return text[:nameBytesMax] + "..."
	}
	return text
}

// plain reports whether the name has one of the two forms that Kafka's rules know. A separator
// inside a part would let one principal look like another.
func (n name) plain() bool {
	return (len(n.parts) == 1 || len(n.parts) == 2) && len(n.String()) <= nameBytesMax &&
		!slices.ContainsFunc(append([]string{n.realm}, n.parts...), func(part string) bool {
			return part == "" || strings.ContainsFunc(part, func(r rune) bool { return r == '/' || r == '@' || r < ' ' })
		})
}

// Rules map Kerberos principals to users, as Kafka's sasl.kerberos.principal.to.local.rules do. The
// first rule that applies decides:
//
//	DEFAULT                                   the first part, in the local realm
//	RULE:[N:FORMAT](PATTERN)s/FROM/TO/g/L     all after the ] is optional
//
// A RULE applies to principals with N parts. FORMAT makes a text of the realm ($0) and the parts
// ($1, $2), and PATTERN must match all of that text. Then TO replaces the first match of FROM, or
// with g every match. L and U change the case of ASCII letters.
//
// Unlike in Kafka, a RULE applies to another realm only if PATTERN or FROM contains "@" and that
// realm. Otherwise RULE:[1:$1] would make admin of any trusted realm the local admin.
type Rules []rule

type rule struct {
	parts         int // 0 for DEFAULT
	format        string
	pattern, from *regexp.Regexp // nil if the rule has none
	to            string         // a template of package regexp
	global        bool
	fold          func(string) string
	realms        []string // that the rule names
}

var (
	ruleSyntax = regexp.MustCompile(`^RULE:\[(?P<parts>\d+):(?P<format>[^\]]*)\](?P<match>\((?P<pattern>[^)]*)\))?` +
		`(?P<replace>s/(?P<from>[^/]*)/(?P<to>[^/]*)/(?P<global>g)?)?/?(?P<case>[LU])?$`)
	parameter = regexp.MustCompile(`\$\d*`)
	// namedRealm finds realms in a pattern. Most rules do not escape the dots.
	namedRealm = regexp.MustCompile(`@(\w(?:[\w.-]*\w)?)`)
	unquote    = strings.NewReplacer(`\Q`, "", `\.`, ".", `[.]`, ".", `\-`, "-")
	// javaTemplate finds what is special in a replacement of Java's regular expressions.
	javaTemplate = regexp.MustCompile(`\\.|\$\d`)
)

// ParseRules parses rules. Without any, the result is DEFAULT.
func ParseRules(texts []string) (rules Rules, err error) {
	for _, text := range texts {
		var r rule
		if text = strings.TrimSpace(text); text != "DEFAULT" {
			if r, err = parseRule(text); err != nil {
				return nil, fmt.Errorf("%q: %w", text, err)
			}
		}
		rules = append(rules, r)
	}
	if len(rules) == 0 {
		return Rules{{}}, nil
	}
	return rules, nil
}

func parseRule(text string) (r rule, err error) {
	m := ruleSyntax.FindStringSubmatch(text)
	if m == nil {
		return r, errors.New("want DEFAULT or RULE:[N:FORMAT](PATTERN)s/FROM/TO/, with an optional g, /L or /U")
	}
	field := func(name string) string { return m[ruleSyntax.SubexpIndex(name)] }
	if r.parts, err = strconv.Atoi(field("parts")); err != nil || r.parts == 0 {
		return r, errors.New("want 1 or 2 as the number of parts")
	}
	r.format, r.global = field("format"), field("global") != ""
	r.fold = map[string]func(string) string{"L": auth.LowerASCII, "U": auth.UpperASCII}[field("case")]
	for _, p := range parameter.FindAllString(r.format, -1) {
		if n, err := strconv.Atoi(p[1:]); err != nil || n > r.parts {
			return r, fmt.Errorf("the format has %s: want $0 to $%d", p, r.parts)
		}
	}
	if field("match") != "" {
		if r.pattern, err = regexp.Compile(`^(?:` + field("pattern") + `)$`); err != nil {
			return r, err
		}
	}
	if field("replace") != "" {
		if r.from, err = regexp.Compile(field("from")); err != nil {
			return r, err
		}
		r.to = javaTemplate.ReplaceAllStringFunc(field("to"), func(s string) string {
			if s[0] == '$' {
				return "${" + s[1:] + "}" // Go would read letters after the digit as a part of the name
			}
			return strings.ReplaceAll(s[1:], "$", "$$")
		})
	}
	for _, named := range namedRealm.FindAllStringSubmatch(unquote.Replace(field("pattern")+" "+field("from")), -1) {
		r.realms = append(r.realms, named[1])
	}
	return r, nil
}

// apply returns the user for a principal of any realm, and false if the rule does not match.
func (r *rule) apply(n name) (string, bool) {
	if r.parts == 0 {
		return n.parts[0], true
	}
	if r.parts != len(n.parts) {
		return "", false
	}
	values := append([]string{n.realm}, n.parts...)
	user := parameter.ReplaceAllStringFunc(r.format, func(p string) string {
		i, _ := strconv.Atoi(p[1:]) // parseRule has checked it
		return values[i]
	})
	if r.pattern != nil && !r.pattern.MatchString(user) {
		return "", false
	}
	if r.from != nil && r.global {
		user = r.from.ReplaceAllString(user, r.to)
	} else if r.from != nil {
		if at := r.from.FindStringSubmatchIndex(user); at != nil {
			user = user[:at[0]] + string(r.from.ExpandString(nil, r.to, user, at)) + user[at[1]:]
		}
	}
	if r.fold != nil {
		user = r.fold(user)
	}
	return user, true
}

// principal returns who a client is. local is the local realm.
func (rules Rules) principal(n name, local string) (auth.Principal, error) {
	// WELLKNOWN/ANONYMOUS is the client of an anonymous ticket (RFC 8062), which everybody can get.
	if !n.plain() || n.parts[0] == "WELLKNOWN" {
		return "", refuse(unmapped, "%q is anonymous, or is not NAME@REALM or NAME/HOST@REALM", n)
	}
	for _, r := range rules {
		if n.realm != local && !slices.Contains(r.realms, n.realm) {
			continue
		}
		user, ok := r.apply(n)
		if !ok {
			continue
		}
		p := auth.UserPrincipal(user)
		if strings.ContainsAny(user, "/@") || p.Validate() != nil || p == auth.Anonymous || p == auth.Everybody {
			return "", refuse(unmapped, "sasl-kerberos-principal-to-local-rules map %s to %q, which cannot be the name of a user", n, user)
		}
		return p, nil
	}
	if n.realm != local {
		return "", refuse(unmapped, "%s is not of the local realm %s, and no rule of sasl-kerberos-principal-to-local-rules names @%s and matches",
			n, local, n.realm)
	}
	return "", refuse(unmapped, "no rule of sasl-kerberos-principal-to-local-rules matches %s", n)
}

package auth

import (
	"fmt"
	"strings"
	"unicode"
)

// Principal identifies a client, in Kafka's form: "User:alice".
type Principal string

const (
	userPrefix = "User:"
	// Anonymous is the principal of clients that did not log in.
	Anonymous Principal = userPrefix + "ANONYMOUS"
	// Everybody stands for all principals in an ACL.
	Everybody Principal = userPrefix + wildcard
)

// UserPrincipal returns the principal for a user's name.
func UserPrincipal(name string) Principal { return Principal(userPrefix + name) }

// User returns the name of a principal without its type.
func (p Principal) User() string { return strings.TrimPrefix(string(p), userPrefix) }

// Validate returns why a text is not the principal of a user.
func (p Principal) Validate() error {
	if name, ok := strings.CutPrefix(string(p), userPrefix); !ok || name == "" || len(name) > nameBytesMax {
		return fmt.Errorf("principal %q: want %sNAME", string(p), userPrefix)
	}
	return nil
}

// LowerASCII changes the case of ASCII letters only. strings.ToLower also turns U+0130 into "i", so
// a rule for names would make one user of two.
func LowerASCII(name string) string { return mapASCII(name, unicode.ToLower) }

// UpperASCII is LowerASCII for upper case.
func UpperASCII(name string) string { return mapASCII(name, unicode.ToUpper) }

func mapASCII(name string, change func(rune) rune) string {
	b := []byte(name)
	for i, c := range b {
		if c <= unicode.MaxASCII {
			b[i] = byte(change(rune(c)))
		}
	}
	return string(b)
}

// LinkReader is the broker itself, when it reads mirror topics for a cutover, a rollback or a
// comparison. It can change nothing. No client can have this principal: each login is of type User.
const LinkReader Principal = "Broker:link"

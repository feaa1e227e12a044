package auth

import (
	"fmt"
	"slices"
	"strings"
)

// groupsMax and groupsBytesMax limit the groups of a token, which a connection or a session keeps.
const (
	groupsMax      = 500
	groupsBytesMax = 16 << 10
)

// groupsOf returns the groups that a claim lists, sorted. The claim is a list of strings, a single
// string, or absent. A name with dots may lead into objects: "realm_access.roles".
//
// A role may deny something. So a list that is unreadable or incomplete fails the login: with only
// some of its groups, a client could have more rights.
func groupsOf(claims map[string]any, name string) ([]string, error) {
	// OpenID Connect Core 5.6.2. Microsoft Entra ID does this for a user with many groups.
	if elsewhere, _ := claims["_claim_names"].(map[string]any); elsewhere[name] != nil {
		return nil, fmt.Errorf("the token only links to its claim %s: let the provider list fewer groups", name)
	}
	var listed []any
	switch value := claimAt(claims, name).(type) {
	case nil:
	case []any:
		listed = value
	default:
		listed = []any{value}
	}
	var groups []string
	bytes := 0
	for _, value := range listed {
		group, ok := value.(string)
		if !ok {
			return nil, fmt.Errorf("the token's claim %s is not a list of strings", name)
		}
		groups, bytes = append(groups, group), bytes+len(group)
	}
	if len(groups) > groupsMax || bytes > groupsBytesMax {
		return nil, fmt.Errorf("the token has %d groups with %d bytes, and the limits are %d and %d: let the provider list fewer groups",
			len(groups), bytes, groupsMax, groupsBytesMax)
	}
	slices.Sort(groups)
	return slices.Compact(groups), nil
}

// claimAt returns the claim with this name, or else the one at this path; nil if there is neither.
// The name comes first, because some providers name claims with URLs.
func claimAt(claims map[string]any, name string) any {
	if value, ok := claims[name]; ok {
		return value
	}
	var value any = claims
	for part := range strings.SplitSeq(name, ".") {
		object, _ := value.(map[string]any)
		value = object[part]
	}
	return value
}

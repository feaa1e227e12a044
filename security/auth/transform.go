package auth

import (
	"slices"
	"strings"
)

// TransformPrefix begins the names of the groups and transactional ids that belong to transforms.
const TransformPrefix = "__transform."

// TransformResource returns the name of the resource of type User that stands for a transform. An
// ACL that allows All on it is the right to deploy and control the transform. No ACL for topics,
// groups or transactional ids includes that right, and neither does AllowWithoutACL.
func TransformResource(name string) string { return "Transform:" + name }

// OfTransform reports whether a resource is the group or a transactional id of a transform.
func OfTransform(kind ResourceType, name string) bool {
	return (kind == Group || kind == TransactionalID) && strings.HasPrefix(name, TransformPrefix)
}

// MayDeploy reports whether a client may deploy and control a transform. Without an Authorizer,
// every client may.
func (z *Authorizer) MayDeploy(c *Client, transform string) bool {
	return z == nil || z.Administers(c) || z.Allows(z.Rules(), c, All, User, TransformResource(transform))
}

// MayRunCode reports whether there is any transform that a client may deploy.
func (z *Authorizer) MayRunCode(c *Client) bool {
	if z.MayDeploy(c, "\x00") { // no transform has this name, so the right is to all of them
		return true
	}
	who := subject{client: c, rules: z.Rules()}
	return slices.ContainsFunc(who.rules.all, func(a ACL) bool {
		name, ok := strings.CutPrefix(a.Name, TransformResource(""))
		return ok && a.Resource == User && who.matches(&a) && z.MayDeploy(c, name)
	})
}

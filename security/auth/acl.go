package auth

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
)

// ResourceType is the type of a resource, with the numbers of Kafka's protocol.
type ResourceType int8

// The types of resources. AnyResource is for filters.
const (
	AnyResource     ResourceType = 1
	Topic           ResourceType = 2
	Group           ResourceType = 3
	Cluster         ResourceType = 4
	TransactionalID ResourceType = 5
	DelegationToken ResourceType = 6
	User            ResourceType = 7
)

// ClusterName is the name of the one resource of type Cluster.
const ClusterName = "kafka-cluster"

// Pattern says how the name in an ACL selects resources, with the numbers of Kafka's protocol.
type Pattern int8

// The patterns. AnyPattern and Match are for filters: Match selects all ACLs that apply to a name.
const (
	AnyPattern Pattern = 1
	Match      Pattern = 2
	Literal    Pattern = 3 // only this name, or all names with "*"
	Prefixed   Pattern = 4
)

// Operation is what a client wants to do, with the numbers of Kafka's protocol.
type Operation int8

// The operations. AnyOperation is for filters, All for ACLs.
const (
	AnyOperation    Operation = 1
	All             Operation = 2
	Read            Operation = 3
	Write           Operation = 4
	Create          Operation = 5
	Delete          Operation = 6
	Alter           Operation = 7
	Describe        Operation = 8
	ClusterAction   Operation = 9
	DescribeConfigs Operation = 10
	AlterConfigs    Operation = 11
	IdempotentWrite Operation = 12
	CreateTokens    Operation = 13
	DescribeTokens  Operation = 14
)

// Permission is the effect of an ACL, with the numbers of Kafka's protocol.
type Permission int8

// The permissions. AnyPermission is for filters.
const (
	AnyPermission Permission = 1
	Deny          Permission = 2
	Allow         Permission = 3
)

// wildcard stands for every name and every host, and after "User:" for every principal.
const wildcard = "*"

// ACL is one rule. Two equal values are the same rule.
type ACL struct {
	Resource   ResourceType `cbor:"1,keyasint,omitempty"`
	Pattern    Pattern      `cbor:"2,keyasint,omitempty"`
	Name       string       `cbor:"3,keyasint,omitempty"`
	Principal  Principal    `cbor:"4,keyasint,omitempty"` // a user, Everybody or a role; see also Membership
	Host       string       `cbor:"5,keyasint,omitempty"` // an address, or "*"
	Operation  Operation    `cbor:"6,keyasint,omitempty"`
	Permission Permission   `cbor:"7,keyasint,omitempty"`
}

// ErrInvalidACL: the ACL can never apply.
var ErrInvalidACL = errors.New("invalid ACL")

// nameBytesMax limits the names in an ACL. Those of topics and groups are shorter.
const nameBytesMax = 1 << 10

// Validate returns why an ACL is invalid.
func (a *ACL) Validate() error {
	fault := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", ErrInvalidACL, fmt.Sprintf(format, args...))
	}
	switch {
	case a.Resource < Topic || a.Resource > User:
		return fault("resource type %d", a.Resource)
	case a.Pattern != Literal && a.Pattern != Prefixed:
		return fault("pattern type %d: want literal or prefixed", a.Pattern)
	case a.Name == "" || len(a.Name) > nameBytesMax:
		return fault("the resource's name has %d bytes, want 1 to %d", len(a.Name), nameBytesMax)
	case a.Resource == Cluster && a.Name != ClusterName:
		return fault("the cluster's name is %s, not %q", ClusterName, a.Name)
	case a.Operation < All || a.Operation > DescribeTokens: // like Kafka, accept one that this resource does not have
		return fault("operation %d: want all, or one such as read", a.Operation)
	case a.Permission != Allow && a.Permission != Deny:
		return fault("permission %d: want allow or deny", a.Permission)
	case len(a.Host) > nameBytesMax || a.Host != wildcard && !isAddress(a.Host):
		return fault("host %q: want an IP address or *", a.Host)
	}
	if err := a.validatePrincipal(); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidACL, err)
	}
	return nil
}

func isAddress(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// Canonical returns the ACL with its host as a Client has it. Kafka's tools write ::1 as
// 0:0:0:0:0:0:0:1.
func (a ACL) Canonical() ACL {
	a.Host = canonicalHost(a.Host)
	return a
}

// canonicalHost returns the one form of an IP address that addresses are compared in: the shortest,
// in lower case, IPv4 if it stands for an IPv4 address, and without a zone. Any other text stays as
// it is.
func canonicalHost(host string) string {
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return host
	}
	return ip.Unmap().WithZone("").String()
}

// operations returns the operations on a type of resource, except All.
func operations(r ResourceType) []Operation {
	switch r {
	case Topic:
		return []Operation{Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs}
	case Group:
		return []Operation{Read, Delete, Describe, DescribeConfigs, AlterConfigs}
	case Cluster:
		return []Operation{Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite}
	case TransactionalID:
		return []Operation{Write, Describe}
	case DelegationToken:
		return []Operation{Describe}
	case User:
		return []Operation{CreateTokens, DescribeTokens}
	}
	return nil
}

// Filter selects ACLs. Its types, operation and permission may be those for filters. A nil name,
// principal or host selects any.
type Filter struct {
	Resource        ResourceType
	Pattern         Pattern
	Name            *string
	Principal, Host *string
	Operation       Operation
	Permission      Permission
}

// Matches reports whether the filter selects an ACL.
func (f *Filter) Matches(a *ACL) bool {
	return (f.Resource == AnyResource || f.Resource == a.Resource) &&
		f.matchesName(a) &&
		(f.Principal == nil || *f.Principal == string(a.Principal)) &&
		(f.Host == nil || canonicalHost(*f.Host) == canonicalHost(a.Host)) &&
		(f.Operation == AnyOperation || f.Operation == a.Operation) &&
		(f.Permission == AnyPermission || f.Permission == a.Permission)
}

func (f *Filter) matchesName(a *ACL) bool {
	switch {
	case f.Pattern == AnyPattern || f.Pattern == a.Pattern:
		return f.Name == nil || *f.Name == a.Name
	case f.Pattern == Match:
		return f.Name == nil || a.covers(*f.Name)
	}
	return false
}

// covers reports whether an ACL applies to a resource of its type.
func (a *ACL) covers(name string) bool {
	if a.Pattern == Prefixed {
		return strings.HasPrefix(name, a.Name)
	}
	return a.Name == name || a.Name == wildcard
}

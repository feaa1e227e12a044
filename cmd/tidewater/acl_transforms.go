package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
	"tidewater/security/roles"
)

// The right to deploy a transform is an ACL on a resource of type User, which kadm cannot build.

func (w *aclResourceFlags) namesTransforms() bool {
	return len(w.transforms)+len(w.transformPrefixes) > 0
}

// transformACLs returns the ACLs for --transform and --transform-prefix.
func (w *aclResourceFlags) transformACLs(principal string, deny bool) (all []kmsg.CreateACLsRequestCreation, _ error) {
	if w.literal.kinds()+w.prefixes.kinds()+len(w.operations) > 0 || w.cluster || w.prefix {
		return nil, usageError{errors.New("--transform and --transform-prefix are a right of their own: use them without --operation and other resources")}
	}
	a := auth.ACL{Resource: auth.User, Principal: auth.Principal(principal), Operation: auth.All, Permission: auth.Allow}
	if !strings.Contains(principal, ":") {
		a.Principal = auth.UserPrincipal(principal)
	}
	if deny {
		a.Permission = auth.Deny
	}
	hosts := w.hosts
	if len(hosts) == 0 {
		hosts = []string{"*"}
	}
	add := func(pattern auth.Pattern, names []string) {
		for _, name := range names {
			if a.Pattern, a.Name = pattern, auth.TransformResource(name); name == "*" {
				a.Pattern, a.Name = auth.Prefixed, auth.TransformResource("")
			}
			for _, a.Host = range hosts {
				all = append(all, roles.Wire(a))
			}
		}
	}
	add(auth.Literal, w.transforms)
	add(auth.Prefixed, w.transformPrefixes)
	return all, nil
}

func (w *aclResourceFlags) addForTransforms(ctx context.Context, k kmsg.Requestor, principal string, deny bool) (err error) {
	req := kmsg.NewPtrCreateACLsRequest()
	if req.Creations, err = w.transformACLs(principal, deny); err != nil {
		return err
	}
	resp, err := req.RequestWith(ctx, k)
	if err != nil {
		return fmt.Errorf("add ACLs: %w", err)
	}
	for _, r := range resp.Results {
		if r.ErrorCode != 0 {
			return answerError("add ACLs", kerr.ErrorForCode(r.ErrorCode), orEmpty(r.ErrorMessage))
		}
	}
	return nil
}

func (w *aclResourceFlags) removeForTransforms(ctx context.Context, k kmsg.Requestor, principal string, deny bool) error {
	acls, err := w.transformACLs(principal, deny)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrDeleteACLsRequest()
	for _, a := range acls {
		req.Filters = append(req.Filters, kmsg.DeleteACLsRequestFilter{ResourceType: a.ResourceType, ResourceName: &a.ResourceName,
			ResourcePatternType: a.ResourcePatternType, Principal: &a.Principal, Host: &a.Host, Operation: a.Operation, PermissionType: a.PermissionType})
	}
	resp, err := req.RequestWith(ctx, k)
	if err != nil {
		return fmt.Errorf("remove ACLs: %w", err)
	}
	n := 0
	for _, r := range resp.Results {
		if r.ErrorCode != 0 {
			return answerError("remove ACLs", kerr.ErrorForCode(r.ErrorCode), orEmpty(r.ErrorMessage))
		}
		n += len(r.MatchingACLs)
	}
	if n == 0 {
		return errNoSuchACL
	}
	return nil
}

func orEmpty(text *string) string {
	if text == nil {
		return ""
	}
	return *text
}

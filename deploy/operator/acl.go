package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// rule is one ACL of a principal.
type rule struct {
	resource   kmsg.ACLResourceType
	name, host string
	pattern    kmsg.ACLResourcePatternType
	operation  kmsg.ACLOperation
	permission kmsg.ACLPermissionType
}

// rules returns the ACLs of a user. The membership in a role is an ACL, too. No ACL may allow
// anything on a reserved user, because a token for that user has all its rights.
func (s UserSpec) rules(reserved []string) (map[rule]bool, error) {
	all := map[rule]bool{}
	allow := rule{host: "*", pattern: kmsg.ACLResourcePatternTypeLiteral, permission: kmsg.ACLPermissionTypeAllow}
	for _, role := range s.Roles {
		r := allow
		r.resource, r.name, r.operation = kmsg.ACLResourceTypeUser, "Role:"+role, kmsg.ACLOperationAll
		all[r] = true
	}
	for i, acl := range s.ACLs {
		r := allow
		var resourceErr, operationErr error
		r.resource, resourceErr = kmsg.ParseACLResourceType(acl.Resource)
		if r.name = acl.Name; r.resource == kmsg.ACLResourceTypeCluster {
			r.name = cmp.Or(r.name, "kafka-cluster")
		} else if r.name == "" {
			return nil, invalid(`spec.acls[%d].name: name the resource, or write "*" for all`, i)
		}
		if acl.Prefix {
			r.pattern = kmsg.ACLResourcePatternTypePrefixed
		}
		if acl.Deny {
			r.permission = kmsg.ACLPermissionTypeDeny
		} else if r.resource == kmsg.ACLResourceTypeUser && slices.ContainsFunc(reserved, acl.coversUser) {
			return nil, invalid("spec.acls[%d].name: %s covers a super user, or a user of the brokers' file: name other users", i, acl.Name)
		}
		for _, operation := range acl.Operations {
			r.operation, operationErr = kmsg.ParseACLOperation(operation)
			if err := errors.Join(resourceErr, operationErr); err != nil {
				return nil, invalid("spec.acls[%d]: %v", i, err)
			}
			all[r] = true
		}
	}
	return all, nil
}

func (a ACL) coversUser(user string) bool {
	return slices.ContainsFunc([]string{user, "User:" + user, "*", "User:*"}, func(name string) bool {
		return name == a.Name || a.Prefix && strings.HasPrefix(name, a.Name)
	})
}

// acls returns all ACLs, by principal. A cluster without authorization has none.
func (s *session) acls(ctx context.Context) (map[string]map[rule]bool, error) {
	describe := kmsg.DescribeACLsRequest{ResourceType: kmsg.ACLResourceTypeAny,
		ResourcePatternType: kmsg.ACLResourcePatternTypeAny, Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny}
	described, err := describe.RequestWith(ctx, s.kafka)
	if err == nil && described.ErrorCode == kerr.SecurityDisabled.Code {
		return nil, nil
	} else if err == nil {
		err = codeError(described.ErrorCode, described.ErrorMessage)
	}
	if err != nil {
		return nil, err
	}
	all := map[string]map[rule]bool{}
	for _, resource := range described.Resources {
		for _, a := range resource.ACLs {
			if all[a.Principal] == nil {
				all[a.Principal] = map[rule]bool{}
			}
			all[a.Principal][rule{resource.ResourceType, resource.ResourceName, a.Host, resource.ResourcePatternType, a.Operation, a.PermissionType}] = true
		}
	}
	return all, nil
}

// setACLs replaces the ACLs of a principal. It creates before it deletes, so that a client keeps a
// right that both the old and the new ACLs give.
func (s *session) setACLs(ctx context.Context, principal string, want map[rule]bool) error {
	exists := s.access.acls[principal]
	var create kmsg.CreateACLsRequest
	var remove kmsg.DeleteACLsRequest
	for r := range exists {
		if !want[r] {
			remove.Filters = append(remove.Filters, kmsg.DeleteACLsRequestFilter{Principal: &principal, ResourceType: r.resource,
				ResourceName: &r.name, Host: &r.host, ResourcePatternType: r.pattern, Operation: r.operation, PermissionType: r.permission})
		}
	}
	for r := range want {
		if !exists[r] {
			create.Creations = append(create.Creations, kmsg.CreateACLsRequestCreation{Principal: principal, ResourceType: r.resource,
				ResourceName: r.name, Host: r.host, ResourcePatternType: r.pattern, Operation: r.operation, PermissionType: r.permission})
		}
	}
	if len(create.Creations) > 0 {
		created, err := create.RequestWith(ctx, s.kafka)
		for i := 0; err == nil && i < len(created.Results); i++ {
			err = codeError(created.Results[i].ErrorCode, created.Results[i].ErrorMessage)
		}
		if err != nil {
			return err
		}
	}
	if len(remove.Filters) == 0 {
		return nil
	}
	removed, err := remove.RequestWith(ctx, s.kafka)
	for i := 0; err == nil && i < len(removed.Results); i++ {
		err = codeError(removed.Results[i].ErrorCode, removed.Results[i].ErrorMessage)
	}
	return err
}

func codeError(code int16, message *string) error {
	return answered(nil, kerr.ErrorForCode(code), *cmp.Or(message, new("")))
}

// Package roles reads and changes the roles of a cluster as a Kafka client, for the command line
// and the console. A role consists of ACLs (see auth.Membership), so each change is one CreateAcls
// or DeleteAcls request, which the cluster applies atomically.
//
// Reading requires Describe on the cluster, and changing requires Alter. The package has no state.
package roles

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// List returns all roles, sorted by name. Errors of the broker wrap their *kerr.Error, here and in
// the other functions.
func List(ctx context.Context, k kmsg.Requestor) ([]auth.Role, error) {
	request := kmsg.NewPtrDescribeACLsRequest()
	request.ResourceType, request.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
	request.Operation, request.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	response, err := request.RequestWith(ctx, k)
	if err == nil {
		err = answerError(response.ErrorCode, response.ErrorMessage)
	}
	if err != nil {
		return nil, fmt.Errorf("list roles: %w", err)
	}
	var acls []auth.ACL
	for _, r := range response.Resources {
		for _, a := range r.ACLs {
			acls = append(acls, auth.ACL{Resource: auth.ResourceType(r.ResourceType), Pattern: auth.Pattern(r.ResourcePatternType), Name: r.ResourceName,
				Principal: auth.Principal(a.Principal), Host: a.Host, Operation: auth.Operation(a.Operation), Permission: auth.Permission(a.PermissionType)})
		}
	}
	return auth.NewRules(acls).Roles(), nil
}

// Create creates a role. A role that exists stays as it is.
func Create(ctx context.Context, k kmsg.Requestor, role string) error {
	return AddMembers(ctx, k, role, auth.RolePrincipal(role))
}

// AddMembers adds users and groups to a role. If one of them is invalid, it adds none.
func AddMembers(ctx context.Context, k kmsg.Requestor, role string, members ...auth.Principal) error {
	request := kmsg.NewPtrCreateACLsRequest()
	for _, member := range members {
		a := auth.Membership(role, member)
		if err := a.Validate(); err != nil {
			return fmt.Errorf("change role %s: %w", role, err)
		}
		request.Creations = append(request.Creations, Wire(a))
	}
	response, err := request.RequestWith(ctx, k)
	for i := 0; err == nil && i < len(response.Results); i++ {
		err = answerError(response.Results[i].ErrorCode, response.Results[i].ErrorMessage)
	}
	if err != nil {
		return fmt.Errorf("change role %s: %w", role, err)
	}
	return nil
}

// RemoveMembers removes users and groups from a role. A missing member is no error.
func RemoveMembers(ctx context.Context, k kmsg.Requestor, role string, members ...auth.Principal) error {
	var filters []kmsg.DeleteACLsRequestFilter
	for _, member := range members {
		f := memberships(role)
		f.Principal = new(string(member))
		filters = append(filters, f)
	}
	return remove(ctx, k, role, filters...)
}

// Delete removes the members and the ACLs of a role together. So no member keeps a right of the
// role without its denials.
func Delete(ctx context.Context, k kmsg.Requestor, role string) error {
	return remove(ctx, k, role, memberships(role), kmsg.DeleteACLsRequestFilter{
		ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Principal: new(string(auth.RolePrincipal(role))), Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny,
	})
}

// memberships returns the filter for all members of a role.
func memberships(role string) kmsg.DeleteACLsRequestFilter {
	a := Wire(auth.Membership(role, ""))
	return kmsg.DeleteACLsRequestFilter{ResourceType: a.ResourceType, ResourcePatternType: a.ResourcePatternType, ResourceName: &a.ResourceName,
		Operation: a.Operation, PermissionType: a.PermissionType}
}

func remove(ctx context.Context, k kmsg.Requestor, role string, filters ...kmsg.DeleteACLsRequestFilter) error {
	request := kmsg.NewPtrDeleteACLsRequest()
	request.Filters = filters
	response, err := request.RequestWith(ctx, k)
	for i := 0; err == nil && i < len(response.Results); i++ {
		err = answerError(response.Results[i].ErrorCode, response.Results[i].ErrorMessage)
	}
	if err != nil {
		return fmt.Errorf("change role %s: %w", role, err)
	}
	return nil
}

// Wire returns an ACL with the types of Kafka's protocol, which have names for printing.
func Wire(a auth.ACL) kmsg.CreateACLsRequestCreation {
	return kmsg.CreateACLsRequestCreation{ResourceType: kmsg.ACLResourceType(a.Resource), ResourcePatternType: kmsg.ACLResourcePatternType(a.Pattern),
		ResourceName: a.Name, Principal: string(a.Principal), Host: a.Host, Operation: kmsg.ACLOperation(a.Operation),
		PermissionType: kmsg.ACLPermissionType(a.Permission)}
}

// answerError returns the error of a response with the broker's message, nil for none.
func answerError(code int16, message *string) error {
	err := kerr.ErrorForCode(code)
	if err == nil || message == nil {
		return err
	}
	return fmt.Errorf("%s (%w)", *message, err)
}

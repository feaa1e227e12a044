package forms

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// The choices in the form for ACLs. They lack the wildcards of Kafka's filters, so a deletion
// matches at most one ACL.
var (
	Resources = []kmsg.ACLResourceType{kmsg.ACLResourceTypeTopic, kmsg.ACLResourceTypeGroup, kmsg.ACLResourceTypeCluster,
		kmsg.ACLResourceTypeTransactionalId, kmsg.ACLResourceTypeDelegationToken, kmsg.ACLResourceTypeUser}
	Operations = []kmsg.ACLOperation{kmsg.ACLOperationRead, kmsg.ACLOperationWrite, kmsg.ACLOperationCreate, kmsg.ACLOperationDelete,
		kmsg.ACLOperationAlter, kmsg.ACLOperationDescribe, kmsg.ACLOperationDescribeConfigs, kmsg.ACLOperationAlterConfigs,
		kmsg.ACLOperationClusterAction, kmsg.ACLOperationIdempotentWrite, kmsg.ACLOperationCreateTokens, kmsg.ACLOperationDescribeTokens,
		kmsg.ACLOperationAll}
	permissions = []kmsg.ACLPermissionType{kmsg.ACLPermissionTypeAllow, kmsg.ACLPermissionTypeDeny}
)

// chosen returns the constant that a text such as "describe configs" names, or the zero value.
func chosen[T fmt.Stringer](all []T, text string) (none T) {
	for _, one := range all {
		if strings.EqualFold(one.String(), strings.ReplaceAll(text, " ", "_")) {
			return one
		}
	}
	return none
}

func parseACL(form url.Values) (kmsg.CreateACLsRequestCreation, error) {
	a := kmsg.CreateACLsRequestCreation{Principal: form.Get("principal"), Host: form.Get("host"), ResourceName: form.Get("name"),
		ResourceType: chosen(Resources, form.Get("resource")), ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Operation: chosen(Operations, form.Get("operation")), PermissionType: chosen(permissions, form.Get("permission"))}
	if form.Has("prefixed") {
		a.ResourcePatternType = kmsg.ACLResourcePatternTypePrefixed
	}
	if a.Host = cmp.Or(a.Host, "*"); a.ResourceType == kmsg.ACLResourceTypeCluster {
		a.ResourceName = cmp.Or(a.ResourceName, auth.ClusterName)
	}
	if a.ResourceType == 0 || a.Operation == 0 || a.PermissionType == 0 {
		return a, InvalidError("Choose a permission, an operation and a kind of resource from the lists.")
	}
	if a.Principal == "" || a.ResourceName == "" {
		return a, InvalidError("Enter a principal, and the name of the resource or * for all.")
	}
	return a, nil
}

// CreateACL adds one ACL. A principal without a type is a user.
func CreateACL(ctx context.Context, client *kgo.Client, form url.Values) error {
	trimmed := url.Values{}
	for field := range form {
		trimmed.Set(field, strings.TrimSpace(form.Get(field)))
	}
	a, err := parseACL(trimmed)
	if err != nil {
		return err
	}
	if !strings.Contains(a.Principal, ":") {
		a.Principal = string(auth.UserPrincipal(a.Principal))
	}
	response, err := (&kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{a}}).RequestWith(ctx, client)
	if err != nil {
		return err
	}
	for _, r := range response.Results {
		err = cmp.Or(err, refused(kerr.ErrorForCode(r.ErrorCode), r.ErrorMessage))
	}
	return err
}

// DeleteACL deletes exactly the ACL of the form.
func DeleteACL(ctx context.Context, client *kgo.Client, form url.Values) error {
	a, err := parseACL(form)
	if err != nil {
		return err
	}
	filter := kmsg.DeleteACLsRequestFilter{ResourceType: a.ResourceType, ResourceName: &a.ResourceName, ResourcePatternType: a.ResourcePatternType,
		Principal: &a.Principal, Host: &a.Host, Operation: a.Operation, PermissionType: a.PermissionType}
	response, err := (&kmsg.DeleteACLsRequest{Filters: []kmsg.DeleteACLsRequestFilter{filter}}).RequestWith(ctx, client)
	if err != nil {
		return err
	}
	for _, r := range response.Results {
		if err := refused(kerr.ErrorForCode(r.ErrorCode), r.ErrorMessage); err != nil {
			return err
		}
		if found := r.MatchingACLs; len(found) > 0 {
			return refused(kerr.ErrorForCode(found[0].ErrorCode), found[0].ErrorMessage)
		}
	}
	return InvalidError("There is no such ACL. The list below has the current ones.")
}

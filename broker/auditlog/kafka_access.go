package auditlog

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// This file describes the Kafka requests that change ACLs, roles, users, quotas and delegation
// tokens.

// emitACL emits an event about an ACL. Its name has the parts by which people look for it.
func (d *describer) emitACL(action string, a kmsg.CreateACLsRequestCreation, r *result) {
	if d.emitMembership(action == "acl.create", a, r) {
		return
	}
	d.emit(action, fmt.Sprintf("%s on %s %s", a.Principal, lower(a.ResourceType), a.ResourceName), Details{
		"principal": cut(a.Principal, textBytesMax), "host": cut(a.Host, textBytesMax), "operation": lower(a.Operation), "permission": lower(a.PermissionType),
		"resource_type": lower(a.ResourceType), "resource_name": cut(a.ResourceName, textBytesMax), "pattern": lower(a.ResourcePatternType),
	}, r)
}

// emitMembership emits an event about a role, and reports false if the ACL is no membership.
func (d *describer) emitMembership(added bool, a kmsg.CreateACLsRequestCreation, r *result) bool {
	acl := aclOf(a)
	role, ok := acl.MemberOf()
	if !ok {
		return false
	}
	// A role exists as its own member.
	itself, member := acl.Principal == auth.RolePrincipal(role), Details{"member": cut(a.Principal, textBytesMax)}
	switch {
	case itself && added:
		d.emit("role.create", role, nil, r)
	case itself:
		d.emit("role.delete", role, nil, r)
	case added:
		d.emit("role.add-member", role, member, r)
	default:
		d.emit("role.remove-member", role, member, r)
	}
	return true
}

func aclOf(a kmsg.CreateACLsRequestCreation) auth.ACL {
	return auth.ACL{Resource: auth.ResourceType(a.ResourceType), Pattern: auth.Pattern(a.ResourcePatternType), Name: a.ResourceName,
		Principal: auth.Principal(a.Principal), Host: a.Host, Operation: auth.Operation(a.Operation), Permission: auth.Permission(a.PermissionType)}
}

func createACLs(d *describer, req *kmsg.CreateACLsRequest, resp *kmsg.CreateACLsResponse) {
	for i, r := range resp.Results {
		d.emitACL("acl.create", req.Creations[i], resultOf(r.ErrorCode, r.ErrorMessage))
	}
}

// deleteACLs emits each deleted ACL once, or else the filter that was refused.
func deleteACLs(d *describer, req *kmsg.DeleteACLsRequest, resp *kmsg.DeleteACLsResponse) {
	orAny := func(text *string) string { return *cmp.Or(text, new("any")) }
	// The response repeats an ACL for each filter that matches it, as when a role is deleted.
	seen := map[auth.ACL]bool{}
	for i, r := range resp.Results {
		if f := req.Filters[i]; r.ErrorCode != 0 {
			d.emitACL("acl.delete", kmsg.CreateACLsRequestCreation{
				ResourceType: f.ResourceType, ResourceName: orAny(f.ResourceName), ResourcePatternType: f.ResourcePatternType,
				Principal: orAny(f.Principal), Host: orAny(f.Host), Operation: f.Operation, PermissionType: f.PermissionType,
			}, resultOf(r.ErrorCode, r.ErrorMessage))
		}
		for _, a := range r.MatchingACLs {
			deleted := kmsg.CreateACLsRequestCreation{
				ResourceType: a.ResourceType, ResourceName: a.ResourceName, ResourcePatternType: a.ResourcePatternType,
				Principal: a.Principal, Host: a.Host, Operation: a.Operation, PermissionType: a.PermissionType,
			}
			if acl := aclOf(deleted); !seen[acl] {
				seen[acl] = true
				d.emitACL("acl.delete", deleted, resultOf(a.ErrorCode, a.ErrorMessage))
			}
		}
	}
}

func alterUsers(d *describer, req *kmsg.AlterUserSCRAMCredentialsRequest, resp *kmsg.AlterUserSCRAMCredentialsResponse) {
	mechanisms := map[int8]string{1: "SCRAM-SHA-256", 2: "SCRAM-SHA-512"}
	for _, r := range resp.Results {
		d.note(r.User, r.ErrorCode, r.ErrorMessage)
	}
	for _, u := range req.Deletions {
		d.emit("user.delete-password", u.Name, Details{"mechanism": mechanisms[u.Mechanism]}, d.results[u.Name])
	}
	for _, u := range req.Upsertions {
		d.emit("user.set-password", u.Name, Details{"mechanism": mechanisms[u.Mechanism], "iterations": u.Iterations}, d.results[u.Name])
	}
}

func alterQuotas(d *describer, req *kmsg.AlterClientQuotasRequest, resp *kmsg.AlterClientQuotasResponse) {
	if req.ValidateOnly {
		return
	}
	for i, r := range resp.Entries {
		var entity []string
		for _, e := range req.Entries[i].Entity {
			entity = append(entity, e.Type+"="+*cmp.Or(e.Name, new("<default>")))
		}
		// The values are texts, because JSON has no NaN. null removes a quota.
		quotas := map[string]*string{}
		for _, op := range req.Entries[i].Ops {
			key := cut(op.Key, textBytesMax)
			if quotas[key] = nil; !op.Remove {
				quotas[key] = new(strconv.FormatFloat(op.Value, 'f', -1, 64))
			}
		}
		d.emit("quota.alter", strings.Join(entity, ","), Details{"quotas": quotas}, resultOf(r.ErrorCode, r.ErrorMessage))
	}
}

func createToken(d *describer, req *kmsg.CreateDelegationTokenRequest, resp *kmsg.CreateDelegationTokenResponse) {
	owner := d.Actor.Principal
	if req.OwnerPrincipalName != nil {
		owner = "User:" + *req.OwnerPrincipalName
	}
	renewers := []string{}
	for _, r := range req.Renewers {
		renewers = append(renewers, cut(r.PrincipalType+":"+r.PrincipalName, textBytesMax))
	}
	details := Details{"renewers": renewers}
	if resp.ErrorCode == 0 && resp.PrincipalName != "" {
		owner = resp.PrincipalType + ":" + resp.PrincipalName
		details["id"], details["expires_ms"], details["fingerprint"] = resp.TokenID, resp.ExpiryTimestamp, fingerprint(resp.HMAC)
	}
	d.emit("delegation-token.create", owner, details, resultOf(resp.ErrorCode, nil))
}

// fingerprint identifies a delegation token by its secret, and does not reveal the secret. Requests
// that renew or expire a token do not have its id.
func fingerprint(secret []byte) string {
	sum := sha256.Sum256(secret)
	return hex.EncodeToString(sum[:8])
}

func renewToken(d *describer, req *kmsg.RenewDelegationTokenRequest, resp *kmsg.RenewDelegationTokenResponse) {
	d.emit("delegation-token.renew", "", Details{"fingerprint": fingerprint(req.HMAC), "expires_ms": resp.ExpiryTimestamp}, resultOf(resp.ErrorCode, nil))
}

func expireToken(d *describer, req *kmsg.ExpireDelegationTokenRequest, resp *kmsg.ExpireDelegationTokenResponse) {
	d.emit("delegation-token.expire", "", Details{"fingerprint": fingerprint(req.HMAC), "expires_ms": resp.ExpiryTimestamp}, resultOf(resp.ErrorCode, nil))
}

package link

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/broker/loopback"
	"tidewater/link/source"
	"tidewater/security/auth"
)

// copiedACLsMax leaves half of the cluster's ACLs to its own administrators.
// Above it, the link adds only denials, up to withDenialsMax.
const copiedACLsMax, withDenialsMax = 25_000, 30_000

var errTooManyACLs = fmt.Errorf("the link would need more than %d ACLs, and only withdraws rights: "+
	"remove --acls, and create ACLs with prefixes by hand", copiedACLsMax)

// copyACLs makes the link's ACLs those of the source, if the link has --acls.
func (s *Service) copyACLs(ctx context.Context, l *cluster.Link, from *source.Client) (notes []string, _ error) {
	if !l.ACLs {
		return nil, nil
	}
	theirs, err := readACLs(ctx, from)
	if err != nil {
		return nil, err
	}
	v := s.cfg.Controller.View()
	plan, tooMany := planACLs(theirs, v.Mirrors(l.Name), v.Rules().All(), v.CopiedACLs(l.Name))
	for _, change := range plan.changes {
		if err := s.cfg.Controller.CopyACLs(ctx, l, change); err != nil {
			return nil, err
		}
		s.cfg.Audit.Record(auditlog.Event{Actor: auditlog.Actor{Principal: "Link:" + l.Name, Interface: auditlog.Kafka},
			Action: "link.copy-acls", Outcome: auditlog.Success,
			Resource: auditlog.Resource{Type: "link", Name: l.Name}, Details: auditlog.Details{"added": change.Add, "removed": change.Remove}})
	}
	for _, c := range v.Credentials() {
		delete(plan.users, c.User)
	}
	return slices.Concat(
		listNote("only valid ACLs of users are copied, and no right that a missing denial may limit; left out are those of", plan.skipped),
		listNote("passwords cannot be copied; create these users, unless they log in another way", slices.Collect(maps.Keys(plan.users)))), tooMany
}

// readACLs returns the source's ACLs of topics, groups and transactional ids.
func readACLs(ctx context.Context, from kmsg.Requestor) (all []auth.ACL, _ error) {
	resp, err := (&kmsg.DescribeACLsRequest{ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny}).RequestWith(ctx, from)
	if err == nil {
		err = loopback.CodeError("the source", resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return nil, fmt.Errorf("%w; --acls needs a source with an authorizer, and Describe on its cluster", err)
	}
	for _, r := range resp.Resources {
		kind := auth.ResourceType(r.ResourceType)
		if kind != auth.Topic && kind != auth.Group && kind != auth.TransactionalID {
			continue
		}
		for _, a := range r.ACLs {
			all = append(all, auth.ACL{Resource: kind, Pattern: auth.Pattern(r.ResourcePatternType), Name: r.ResourceName, Host: a.Host,
				Principal: auth.Principal(a.Principal), Operation: auth.Operation(a.Operation), Permission: auth.Permission(a.PermissionType)}.Canonical())
		}
	}
	return all, nil
}

// aclPlan has the changes in their order, the users of the copied ACLs, and the principals of those
// that cannot be copied.
type aclPlan struct {
	changes []cluster.AlterACLs
	users   map[string]bool
	skipped []string
}

// planACLs compares the source's ACLs with those here. It removes only ACLs that the link has
// copied. mirrors are sorted by name. With errTooManyACLs, the plan still withdraws rights.
func planACLs(theirs []auth.ACL, mirrors []*cluster.Mirror, here, copied []auth.ACL) (aclPlan, error) {
	plan, fits := planWithin(copiedACLsMax, theirs, mirrors, here, copied)
	if fits {
		return plan, nil
	}
	if plan, fits = planWithin(withDenialsMax, append(denials(theirs), stillGranted(theirs, copied)...), mirrors, here, copied); !fits {
		plan, _ = planWithin(len(copied), denials(copied), mirrors, here, copied) // a missing denial may limit any right
	}
	return plan, errTooManyACLs
}

func denials(all []auth.ACL) []auth.ACL {
	return slices.DeleteFunc(slices.Clone(all), func(a auth.ACL) bool { return a.Permission == auth.Allow })
}

// stillGranted returns the copied rights that the source has. It expands no pattern.
func stillGranted(theirs, copied []auth.ACL) (granted []auth.ACL) {
	has := map[auth.ACL]bool{}
	for _, a := range theirs {
		has[a] = a.Permission == auth.Allow
	}
	for _, a := range copied {
		covers := func(pattern auth.Pattern, name string) bool {
			wider := a
			wider.Pattern, wider.Name = pattern, name
			return a.Resource == auth.Topic && has[wider]
		}
		found := has[a] || covers(auth.Literal, "*")
		for n := 1; n <= len(a.Name) && !found; n++ {
			found = covers(auth.Prefixed, a.Name[:n])
		}
		if found {
			granted = append(granted, a)
		}
	}
	return granted
}

// planWithin is planACLs, unless the link would need more than countMax ACLs.
func planWithin(countMax int, theirs []auth.ACL, mirrors []*cluster.Mirror, here, copied []auth.ACL) (plan aclPlan, fits bool) {
	// After its cutover a topic keeps its ACLs: operators then withdraw the rights at the source.
	var topics []string
	moved := map[string]bool{}
	for _, m := range mirrors {
		if moved[m.Name] = m.State == cluster.MirrorCutOver || m.State == cluster.MirrorRollingBack; !moved[m.Name] {
			topics = append(topics, m.Name)
		}
	}
	plan.users = map[string]bool{}
	wanted, lacksDenial, count := map[auth.ACL]bool{}, map[auth.ACL]bool{}, 0
	for _, a := range theirs {
		names := []string{a.Name}
		if a.Resource == auth.Topic { // a pattern would open local topics and their tables
			names, a.Pattern = coveredTopics(a, topics), auth.Literal
		}
		if count += len(names); count > countMax {
			return plan, false
		}
		for _, a.Name = range names {
			if !canCopy(a) {
				plan.skipped = append(plan.skipped, string(a.Principal))
				// The denial of an operation that does not exist here limits nothing.
				anyOperation := a
				if anyOperation.Operation = auth.All; a.Permission != auth.Allow && !canCopy(anyOperation) {
					lacksDenial[scope(a)] = true
				}
			} else if wanted[a] = true; a.Principal != auth.Everybody && a.Principal != auth.Anonymous {
				plan.users[a.Principal.User()] = true
			}
		}
	}
	maps.DeleteFunc(wanted, func(a auth.ACL, _ bool) bool { return a.Permission == auth.Allow && lacksDenial[scope(a)] })
	add, remove := map[auth.Permission][]auth.ACL{}, map[auth.Permission][]auth.ACL{}
	for _, a := range copied {
		if !wanted[a] && !(a.Resource == auth.Topic && moved[a.Name]) {
			remove[a.Permission] = append(remove[a.Permission], a)
		}
	}
	for _, a := range here {
		delete(wanted, a)
	}
	for a := range wanted {
		add[a.Permission] = append(add[a.Permission], a)
	}
	// In this order, no client has a right in between that it has neither before nor after.
	for _, step := range []cluster.AlterACLs{{Add: add[auth.Deny]}, {Add: add[auth.Allow]}, {Remove: remove[auth.Allow]}, {Remove: remove[auth.Deny]}} {
		for some := range slices.Chunk(step.Add, cluster.CopiedACLsAtOnce) {
			plan.changes = append(plan.changes, cluster.AlterACLs{Add: some})
		}
		for some := range slices.Chunk(step.Remove, cluster.CopiedACLsAtOnce) {
			plan.changes = append(plan.changes, cluster.AlterACLs{Remove: some})
		}
	}
	return plan, true
}

// canCopy reports whether an ACL means the same here. A role has other members.
func canCopy(a auth.ACL) bool { return a.Validate() == nil && !a.Principal.IsRole() }

// scope is equal for ACLs that may overlap. Only those of topics have no patterns.
func scope(a auth.ACL) auth.ACL {
	if a.Resource != auth.Topic {
		a.Name = ""
	}
	return auth.ACL{Resource: a.Resource, Name: a.Name}
}

// coveredTopics returns those of the sorted topics to which an ACL applies.
func coveredTopics(a auth.ACL, topics []string) []string {
	if a.Pattern == auth.Literal && a.Name == "*" {
		return topics
	}
	first, _ := slices.BinarySearch(topics, a.Name)
	end := first
	for end < len(topics) && (topics[end] == a.Name || a.Pattern == auth.Prefixed && strings.HasPrefix(topics[end], a.Name)) {
		end++
	}
	return topics[first:end]
}

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func aclCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "acl",
		Short: "List, add and remove ACLs",
	}
	addBrokers(c)
	c.AddCommand(aclList(), aclAdd("allow", "Allow a principal operations on topics, groups, transactional IDs or the cluster"),
		aclAdd("deny", "Deny a principal operations, even if another ACL allows them"), aclRemove())
	return c
}

// aclResourceFlags has the flags for the resources of an ACL.
type aclResourceFlags struct {
	literal, prefixes aclNames
	cluster, prefix   bool
	operations, hosts []string

	transforms, transformPrefixes []string
}

// aclNames are the resources of one pattern type.
type aclNames struct{ topics, groups, transactional []string }

func (n *aclNames) kinds() (kinds int) {
	for _, names := range [][]string{n.topics, n.groups, n.transactional} {
		if len(names) > 0 {
			kinds++
		}
	}
	return kinds
}

func (w *aclResourceFlags) flags(c *cobra.Command) {
	f := c.Flags()
	f.StringSliceVar(&w.literal.topics, "topic", nil, "topics, * for all; a list")
	f.StringSliceVar(&w.literal.groups, "group", nil, "consumer groups, * for all; a list")
	f.StringSliceVar(&w.literal.transactional, "transactional-id", nil, "transactional IDs, * for all; a list")
	f.StringSliceVar(&w.prefixes.topics, "topic-prefix", nil, "all topics whose names start with this prefix; a list")
	f.StringSliceVar(&w.prefixes.groups, "group-prefix", nil, "all consumer groups whose names start with this prefix; a list")
	f.StringSliceVar(&w.prefixes.transactional, "transactional-id-prefix", nil, "all transactional IDs that start with this prefix; a list")
	f.StringSliceVar(&w.transforms, "transform", nil, "transforms that the principal may deploy and control, * for all; without --operation; a list")
	f.StringSliceVar(&w.transformPrefixes, "transform-prefix", nil, "the same for all transforms whose names start with this prefix; a list")
	f.BoolVar(&w.cluster, "cluster", false, "the cluster itself")
	f.BoolVar(&w.prefix, "prefix", false, "treat the names as prefixes; only with names of one kind")
	f.StringSliceVar(&w.operations, "operation", nil,
		"all, read, write, create, delete, alter, describe, describe_configs, alter_configs, idempotent_write; a list")
	f.StringSliceVar(&w.hosts, "host", nil, "client addresses that the ACL applies to; all if empty; a list")
}

// builders returns what the admin client adds or removes, one builder for each pattern type. A
// principal without a type is a user.
func (w *aclResourceFlags) builders(principal string, deny bool) ([]*kadm.ACLBuilder, error) {
	literal, prefixes := w.literal, w.prefixes
	if w.prefix {
		// The flag would apply to several kinds of names, and an ACL for too many names is a security hole.
		if literal.kinds() > 1 || prefixes.kinds() > 0 {
			return nil, usageError{errors.New("--prefix is for names of one kind: " +
				"use --topic-prefix, --group-prefix and --transactional-id-prefix for prefixes, and --topic, --group and --transactional-id for whole names")}
		}
		literal, prefixes = aclNames{}, literal
	}
	if literal.kinds()+prefixes.kinds() == 0 && !w.cluster {
		return nil, usageError{errors.New("name the resource: --topic, --group, --transactional-id, --transform, one of them with -prefix, or --cluster")}
	}
	if len(w.operations) == 0 {
		return nil, usageError{errors.New("--operation: name the operations, such as read,write")}
	}
	var out []*kadm.ACLBuilder
	if literal.kinds() > 0 || w.cluster {
		b, err := w.builder(literal, kadm.ACLPatternLiteral, principal, deny)
		if err != nil {
			return nil, err
		}
		out = append(out, b.MaybeClusters(w.cluster))
	}
	if prefixes.kinds() > 0 {
		b, err := w.builder(prefixes, kadm.ACLPatternPrefixed, principal, deny)
		if err != nil {
			return nil, err
		}
		out = append(out, b)
	}
	return out, nil
}

func (w *aclResourceFlags) builder(names aclNames, pattern kadm.ACLPattern, principal string, deny bool) (*kadm.ACLBuilder, error) {
	if !strings.Contains(principal, ":") {
		principal = "User:" + principal
	}
	b := kadm.NewACLs().MaybeTopics(names.topics...).MaybeGroups(names.groups...).MaybeTransactionalIDs(names.transactional...).ResourcePatternType(pattern)
	var ops []kadm.ACLOperation
	for _, text := range w.operations {
		op, err := kmsg.ParseACLOperation(text)
		if err != nil {
			return nil, usageError{fmt.Errorf("--operation %q: unknown operation; --help lists them", text)}
		}
		ops = append(ops, op)
	}
	hosts := w.hosts
	if len(hosts) == 0 {
		hosts = []string{"*"}
	}
	if deny {
		return b.Deny(principal).DenyHosts(hosts...).Operations(ops...), nil
	}
	return b.Allow(principal).AllowHosts(hosts...).Operations(ops...), nil
}

// checkWildcards refuses a * that brokers would compare as a plain character.
func (w *aclResourceFlags) checkWildcards() error {
	whole := slices.Concat(w.literal.topics, w.literal.groups, w.literal.transactional, w.transforms)
	if !w.prefix {
		whole = slices.DeleteFunc(whole, func(name string) bool { return name == "*" })
	}
	for _, name := range slices.Concat(whole, w.prefixes.topics, w.prefixes.groups, w.prefixes.transactional, w.transformPrefixes) {
		if strings.Contains(name, "*") {
			return usageError{fmt.Errorf("%q: * is a wildcard only as the whole name: give a prefix, without *, to a flag such as --topic-prefix", name)}
		}
	}
	return nil
}

// add creates the ACLs for a principal.
func (w *aclResourceFlags) add(ctx context.Context, k *kgo.Client, principal string, deny bool) error {
	if err := w.checkWildcards(); err != nil {
		return err
	}
	if w.namesTransforms() {
		return w.addForTransforms(ctx, k, principal, deny)
	}
	builders, err := w.builders(principal, deny)
	if err != nil {
		return err
	}
	for _, b := range builders {
		made, err := kadm.NewClient(k).CreateACLs(ctx, b)
		if err != nil {
			return fmt.Errorf("add ACLs: %w", err)
		}
		for _, one := range made {
			if one.Err != nil {
				return answerError(fmt.Sprintf("%s %s to %s %s", strings.ToLower(one.Permission.String()), one.Principal, one.Operation, one.Name),
					one.Err, one.ErrMessage)
			}
		}
	}
	return nil
}

var errNoSuchACL = errors.New("no such ACL; 'tidewater acl list' shows the existing ones")

// remove deletes the ACLs of a principal. It fails if there are none.
func (w *aclResourceFlags) remove(ctx context.Context, k *kgo.Client, principal string, deny bool) error {
	if w.namesTransforms() {
		return w.removeForTransforms(ctx, k, principal, deny)
	}
	builders, err := w.builders(principal, deny)
	if err != nil {
		return err
	}
	n := 0
	for _, b := range builders {
		gone, err := kadm.NewClient(k).DeleteACLs(ctx, b)
		if err != nil {
			return fmt.Errorf("remove ACLs: %w", err)
		}
		for _, one := range gone {
			if one.Err != nil {
				return answerError("remove ACLs", one.Err, one.ErrMessage)
			}
			n += len(one.Deleted)
		}
	}
	if n == 0 {
		return errNoSuchACL
	}
	return nil
}

func aclAdd(verb, short string) *cobra.Command {
	var what aclResourceFlags
	c := &cobra.Command{
		Use:   verb + " PRINCIPAL --operation OPERATION",
		Short: short,
		Example: "  tidewater acl " + verb + " User:alice --operation read --topic flights --group billing\n" +
			"  tidewater acl " + verb + " alice --operation read,write --topic-prefix team-a. --group billing",
		Args: cobra.ExactArgs(1),
		RunE: onClient(func(c *cobra.Command, k *kgo.Client, args []string) error {
			return what.add(c.Context(), k, args[0], verb == "deny")
		}),
	}
	what.flags(c)
	return c
}

func aclRemove() *cobra.Command {
	var what aclResourceFlags
	var deny bool
	c := &cobra.Command{
		Use:     "remove PRINCIPAL --operation OPERATION",
		Short:   "Remove ACLs that were added with the same flags",
		Example: "  tidewater acl remove User:alice --operation read --topic flights",
		Args:    cobra.ExactArgs(1),
		RunE: onClient(func(c *cobra.Command, k *kgo.Client, args []string) error {
			return what.remove(c.Context(), k, args[0], deny)
		}),
	}
	what.flags(c)
	c.Flags().BoolVar(&deny, "deny", false, "remove ACLs that were added with 'acl deny'")
	return c
}

func aclList() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List all ACLs",
		Args:  cobra.NoArgs,
		RunE: onCluster(func(c *cobra.Command, adm *kadm.Client, _ []string) error {
			found, err := adm.DescribeACLs(c.Context(), kadm.NewACLs().AnyResource().ResourcePatternType(kadm.ACLPatternAny).
				Allow().AllowHosts().Deny().DenyHosts().Operations())
			if err != nil {
				return fmt.Errorf("list ACLs: %w", err)
			}
			r, err := newRows(c, "Principal", "Permission", "Operation", "Resource", "Pattern", "Name", "Host")
			if err != nil {
				return err
			}
			for _, f := range found {
				if f.Err != nil {
					return answerError("list ACLs", f.Err, f.ErrMessage)
				}
				for _, a := range f.Described {
					if err := r.add(a.Principal, a.Permission, a.Operation, a.Type, a.Pattern, a.Name, a.Host); err != nil {
						return err
					}
				}
			}
			return r.flush()
		}),
	}
}

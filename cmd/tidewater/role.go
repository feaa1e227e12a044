package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/security/auth"
	"tidewater/security/roles"
)

func roleCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "role",
		Short: "Manage roles: sets of ACLs for users and for the groups of an OpenID provider",
	}
	addBrokers(c)
	c.AddCommand(roleList(), roleDescribe(), roleCreate(), roleDelete(), roleGrant(), roleRevoke(), roleAddMember(), roleRemoveMember())
	return c
}

// onRoles makes a command of work with the cluster's roles.
func onRoles(do func(c *cobra.Command, k *kgo.Client, all []auth.Role, args []string) error) func(*cobra.Command, []string) error {
	return onClient(func(c *cobra.Command, k *kgo.Client, args []string) error {
		all, err := roles.List(c.Context(), k)
		if err != nil {
			return err
		}
		return do(c, k, all, args)
	})
}

// onRole is onRoles for the role that the first argument names. do gets the other arguments.
func onRole(do func(c *cobra.Command, k *kgo.Client, role auth.Role, args []string) error) func(*cobra.Command, []string) error {
	return onRoles(func(c *cobra.Command, k *kgo.Client, all []auth.Role, args []string) error {
		at := slices.IndexFunc(all, func(r auth.Role) bool { return r.Name == args[0] })
		if at < 0 {
			return fmt.Errorf("there is no role %q: see 'tidewater role list', or add it with 'tidewater role create'", args[0])
		}
		return do(c, k, all[at], args[1:])
	})
}

func roleList() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List all roles with their numbers of members and ACLs",
		Args:  cobra.NoArgs,
		RunE: onRoles(func(c *cobra.Command, _ *kgo.Client, all []auth.Role, _ []string) error {
			r, err := newRows(c, "Role", "Members", "ACLs")
			if err != nil {
				return err
			}
			for _, role := range all {
				if err := r.add(role.Name, len(role.Members), len(role.ACLs)); err != nil {
					return err
				}
			}
			return r.flush()
		}),
	}
}

func roleDescribe() *cobra.Command {
	return &cobra.Command{
		Use:   "describe ROLE",
		Short: "Show the members and the ACLs of a role",
		Args:  cobra.ExactArgs(1),
		RunE: onRole(func(c *cobra.Command, _ *kgo.Client, role auth.Role, _ []string) error {
			r, err := newRows(c, "Member")
			if err != nil {
				return err
			}
			for _, member := range role.Members {
				if err := r.add(member); err != nil {
					return err
				}
			}
			if err := r.then(c); err != nil {
				return err
			}
			if r, err = newRows(c, "Permission", "Operation", "Resource", "Pattern", "Name", "Host"); err != nil {
				return err
			}
			for _, acl := range role.ACLs {
				a := roles.Wire(acl)
				if err := r.add(a.PermissionType, a.Operation, a.ResourceType, a.ResourcePatternType, a.ResourceName, a.Host); err != nil {
					return err
				}
			}
			return r.flush()
		}),
	}
}

func roleCreate() *cobra.Command {
	return &cobra.Command{
		Use:   "create ROLE",
		Short: "Create a role without members and ACLs",
		Args:  cobra.ExactArgs(1),
		RunE: onRoles(func(c *cobra.Command, k *kgo.Client, all []auth.Role, args []string) error {
			if err := auth.ValidateRole(args[0]); err != nil {
				return usageError{err}
			}
			if slices.ContainsFunc(all, func(r auth.Role) bool { return r.Name == args[0] }) {
				return fmt.Errorf("the role %q exists: see 'tidewater role describe %[1]s'", args[0])
			}
			return roles.Create(c.Context(), k, args[0])
		}),
	}
}

func roleDelete() *cobra.Command {
	return &cobra.Command{
		Use:   "delete ROLE",
		Short: "Delete a role with its ACLs; its members lose these rights at once",
		Args:  cobra.ExactArgs(1),
		RunE: onRole(func(c *cobra.Command, k *kgo.Client, role auth.Role, _ []string) error {
			return roles.Delete(c.Context(), k, role.Name)
		}),
	}
}

func roleGrant() *cobra.Command {
	c := roleACLs("grant", "Allow a role operations on topics, groups, transactional IDs or the cluster", (*aclResourceFlags).add)
	c.Flags().Lookup("deny").Usage = "deny the operations to the role's members, even if another ACL allows them"
	return c
}

func roleRevoke() *cobra.Command {
	return roleACLs("revoke", "Remove ACLs that were granted with the same flags", (*aclResourceFlags).remove)
}

// roleACLs returns a command that changes the ACLs of a role.
func roleACLs(verb, short string, change func(w *aclResourceFlags, ctx context.Context, k *kgo.Client, principal string, deny bool) error) *cobra.Command {
	var what aclResourceFlags
	var deny bool
	c := &cobra.Command{
		Use:   verb + " ROLE --operation OPERATION",
		Short: short,
		Example: "  tidewater role " + verb + " analysts --operation read --topic-prefix shop. --group-prefix analysts.\n" +
			"  tidewater role " + verb + " analysts --deny --operation all --topic shop.cards",
		Args: cobra.ExactArgs(1),
		RunE: onRole(func(c *cobra.Command, k *kgo.Client, role auth.Role, _ []string) error {
			return change(&what, c.Context(), k, string(auth.RolePrincipal(role.Name)), deny)
		}),
	}
	what.flags(c)
	c.Flags().BoolVar(&deny, "deny", false, "remove ACLs that were granted with --deny")
	return c
}

func roleAddMember() *cobra.Command {
	return &cobra.Command{
		Use:     "add-member ROLE MEMBER...",
		Short:   "Add users (NAME or User:NAME) and groups of the OpenID provider (Group:NAME) to a role",
		Example: "  tidewater role add-member analysts alice Group:data-team",
		Args:    cobra.MinimumNArgs(2),
		RunE: onRole(func(c *cobra.Command, k *kgo.Client, role auth.Role, args []string) error {
			return roles.AddMembers(c.Context(), k, role.Name, members(args)...)
		}),
	}
}

func roleRemoveMember() *cobra.Command {
	return &cobra.Command{
		Use:     "remove-member ROLE MEMBER...",
		Short:   "Remove users and groups from a role; open connections lose its rights at once",
		Example: "  tidewater role remove-member analysts alice Group:data-team",
		Args:    cobra.MinimumNArgs(2),
		RunE: onRole(func(c *cobra.Command, k *kgo.Client, role auth.Role, args []string) error {
			gone := members(args)
			for _, member := range gone {
				if !slices.Contains(role.Members, member) {
					return fmt.Errorf("%s is not a member, so nothing was changed: see 'tidewater role describe %s'", member, role.Name)
				}
			}
			return roles.RemoveMembers(c.Context(), k, role.Name, gone...)
		}),
	}
}

// members returns the principals for arguments. A name without a type is a user.
func members(args []string) []auth.Principal {
	all := make([]auth.Principal, len(args))
	for i, arg := range args {
		if all[i] = auth.Principal(arg); !strings.Contains(arg, ":") {
			all[i] = auth.UserPrincipal(arg)
		}
	}
	return all
}

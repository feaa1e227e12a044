package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/security/auth"
)

func userCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "user",
		Short: "List, create, change and delete SASL users",
	}
	addBrokers(c)
	c.AddCommand(userList(), userSet(), userDelete())
	return c
}

func userList() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the cluster's users with their mechanisms",
		Args:  cobra.NoArgs,
		RunE: onCluster(func(c *cobra.Command, adm *kadm.Client, _ []string) error {
			users, err := adm.DescribeUserSCRAMs(c.Context())
			if err != nil {
				return fmt.Errorf("list users: %w", err)
			}
			r, err := newRows(c, "User", "Mechanism", "Iterations")
			if err != nil {
				return err
			}
			for _, u := range users.Sorted() {
				for _, one := range u.CredInfos {
					if err := r.add(u.User, one.Mechanism, one.Iterations); err != nil {
						return err
					}
				}
			}
			return r.flush()
		}),
	}
}

func userSet() *cobra.Command {
	var from string
	c := &cobra.Command{
		Use:        "set NAME",
		SuggestFor: []string{"create", "add"},
		Short:      "Create a user or change its password",
		Example: `  tidewater user set alice --new-password-file alice.password
  pass show kafka/alice | tidewater user set alice`,
		Args: cobra.ExactArgs(1),
		RunE: onCluster(func(c *cobra.Command, adm *kadm.Client, args []string) error {
			password, err := readPassword(from)
			if err != nil {
				return usageError{fmt.Errorf("--new-password-file: %w", err)}
			}
			var set []kadm.UpsertSCRAM
			for _, m := range []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512} {
				set = append(set, kadm.UpsertSCRAM{User: args[0], Mechanism: m, Iterations: auth.IterationsDefault, Password: password})
			}
			return alterUser(c, adm, args[0], nil, set)
		}),
	}
	c.Flags().StringVar(&from, "new-password-file", "-", "file with the new password; - reads standard input")
	return c
}

func userDelete() *cobra.Command {
	return &cobra.Command{
		Use:   "delete NAME",
		Short: "Delete a user; its connections and tokens end",
		Args:  cobra.ExactArgs(1),
		RunE: onCluster(func(c *cobra.Command, adm *kadm.Client, args []string) error {
			users, err := adm.DescribeUserSCRAMs(c.Context(), args[0])
			if err != nil {
				return fmt.Errorf("delete user %s: %w", args[0], err)
			}
			u := users[args[0]]
			if errors.Is(u.Err, kerr.ResourceNotFound) {
				return fmt.Errorf("delete user %s: %w (if it is in sasl-users-file, remove its line from that file on each broker)", args[0], u.Err)
			}
			if u.Err != nil {
				return fmt.Errorf("delete user %s: %w", args[0], u.Err)
			}
			var gone []kadm.DeleteSCRAM
			for _, one := range u.CredInfos {
				gone = append(gone, kadm.DeleteSCRAM{User: args[0], Mechanism: one.Mechanism})
			}
			return alterUser(c, adm, args[0], gone, nil)
		}),
	}
}

func alterUser(c *cobra.Command, adm *kadm.Client, name string, gone []kadm.DeleteSCRAM, set []kadm.UpsertSCRAM) error {
	done, err := adm.AlterUserSCRAMs(c.Context(), gone, set)
	if err == nil {
		err = done[name].Err
	}
	if err != nil {
		return answerError("change user "+name, err, done[name].ErrMessage)
	}
	return nil
}

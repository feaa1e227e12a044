package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/internal/setting"
)

// defaultEntity names Kafka's default user, client ID or address.
const defaultEntity = "<default>"

func quotaCommand() *cobra.Command {
	c := &cobra.Command{Use: "quota", Short: "List, set and delete the quotas of clients"}
	addBrokers(c)
	const help = `.
CLIENTS is user=NAME, client-id=NAME, both as two arguments, or ip=ADDRESS. The name '` + defaultEntity + `'
stands for each one that has no quota of its own. The quotas are producer_byte_rate,
consumer_byte_rate, request_percentage, controller_mutation_rate, and for addresses
connection_creation_rate. Rates are per second and broker.`
	change := func(use, short, example string, remove bool) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Long: short + help, Example: example, Args: cobra.MinimumNArgs(2),
			RunE: onCluster(func(c *cobra.Command, adm *kadm.Client, args []string) error {
				return alterQuotas(c, adm, args, remove)
			})}
	}
	c.AddCommand(&cobra.Command{Use: "list", Short: "List all quotas", Args: cobra.NoArgs, RunE: onCluster(listQuotas)},
		change("set CLIENTS QUOTA=VALUE...", "Set quotas", "  tidewater quota set user=billing producer_byte_rate=10MiB", false),
		change("delete CLIENTS QUOTA...", "Delete quotas", "  tidewater quota delete user=billing producer_byte_rate", true))
	return c
}

func parseQuotas(args []string, remove bool) (e kadm.AlterClientQuotaEntry, err error) {
	for _, arg := range args {
		key, text, hasValue := strings.Cut(arg, "=")
		if name, typed := strings.CutPrefix(arg, "user=User:"); typed && !remove {
			return e, fmt.Errorf("%q: a quota names a user without its type: write user=%s", arg, name)
		}
		if hasValue && slices.Contains([]string{"user", "client-id", "ip"}, key) {
			part := kadm.ClientQuotaEntityComponent{Type: key}
			if text != defaultEntity {
				part.Name = &text
			}
			e.Entity = append(e.Entity, part)
			continue
		}
		op := kadm.AlterClientQuotaOp{Key: key, Remove: remove}
		var size setting.Bytes
		switch {
		case remove:
		case size.Set(text) == nil:
			op.Value = float64(size)
		default:
			if op.Value, err = strconv.ParseFloat(text, 64); err != nil {
				return e, fmt.Errorf("%q: want user=NAME, client-id=NAME, ip=ADDRESS, or a quota with a number such as 100 or 10MiB", arg)
			}
		}
		e.Ops = append(e.Ops, op)
	}
	if len(e.Entity) == 0 || len(e.Ops) == 0 {
		return e, fmt.Errorf("%q: name clients, such as user=billing, and a quota, such as producer_byte_rate", args)
	}
	return e, nil
}

func alterQuotas(c *cobra.Command, adm *kadm.Client, args []string, remove bool) error {
	entry, err := parseQuotas(args, remove)
	if err != nil {
		return usageError{err}
	}
	answers, err := adm.AlterClientQuotas(c.Context(), []kadm.AlterClientQuotaEntry{entry})
	if err != nil {
		return fmt.Errorf("change quotas: %w", err)
	}
	for _, a := range answers {
		if a.Err != nil {
			return answerError("change quotas", a.Err, a.ErrMessage)
		}
	}
	return nil
}

func listQuotas(c *cobra.Command, adm *kadm.Client, _ []string) error {
	all, err := adm.DescribeClientQuotas(c.Context(), false, nil)
	if err != nil {
		return fmt.Errorf("list quotas: %w", err)
	}
	r, err := newRows(c, "Clients", "Quota", "Value")
	if err != nil {
		return err
	}
	for _, q := range all {
		var parts []string
		for _, part := range q.Entity {
			parts = append(parts, part.String())
		}
		for _, v := range q.Values {
			if err := r.add(strings.Join(parts, " "), v.Key, quotaValue(v.Value)); err != nil {
				return err
			}
		}
	}
	return r.flush()
}

// quotaValue is a number that a table shows without an exponent.
type quotaValue float64

func (v quotaValue) String() string { return strconv.FormatFloat(float64(v), 'f', -1, 64) }

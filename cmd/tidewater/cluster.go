package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"tidewater/broker/admin"
	"tidewater/broker/tables"
)

func clusterCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "cluster",
		Short: "Set up a cluster, show its health, change its properties, put brokers into maintenance, decommission brokers",
	}
	addAdmin(c)
	c.AddCommand(clusterStatus(), clusterCheck(), clusterBrokers(), clusterMaintenance(), clusterDecommission(), clusterProperties(), clusterRotateSecret())
	c.AddCommand(clusterInit(), clusterLogLevel())
	return c
}

func clusterRotateSecret() *cobra.Command {
	return &cobra.Command{
		Use:   "rotate-secret",
		Short: "Replace the secret that signs the catalog's tokens",
		Long: `Replace the secret that signs the tokens of the Iceberg catalog. All these tokens end at once,
and engines must log in again. A CREATE TABLE AS that is in progress may fail.
Passwords, delegation tokens and Kafka connections are not affected.`,
		Example: "  tidewater cluster rotate-secret",
		Args:    cobra.NoArgs,
		RunE: onAdmin(func(c *cobra.Command, a *adminClient, _ []string) error {
			if err := a.do(c.Context(), http.MethodDelete, "/v1/secret", nil, nil); err != nil {
				return fmt.Errorf("rotate the cluster's secret: %w", err)
			}
			if done, err := printJSON(c, map[string]bool{"rotated": true}); done {
				return err
			}
			fmt.Fprintln(c.OutOrStdout(), "the cluster has a new secret; all tokens of the catalog have ended")
			return nil
		}),
	}
}

func clusterStatus() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show cluster health: controller, brokers, partitions, balance, problems",
		Long: `Show cluster health as one broker sees it: controller, brokers, partitions, balance, and the
problems that brokers report, such as full disks, an unreachable bucket, stopped tables and
stuck replicas. Each problem is printed on standard error, with its remedy.
Open ports are addresses that other machines can use without a login.
Exit code 0 means only that the broker answered. To check for problems, read the line
'Problems', or .problems with -o json.`,
		Example: "  tidewater cluster status\n  tidewater cluster status -o json | jq .lost_majority",
		Args:    cobra.NoArgs,
		RunE: onAdmin(func(c *cobra.Command, a *adminClient, _ []string) error {
			var s admin.ClusterStatus
			if err := a.get(c.Context(), "/v1/cluster", &s); err != nil {
				return fmt.Errorf("read the cluster's state: %w", err)
			}
			if err := printStatus(c, a, &s); err != nil {
				return err
			}
			for _, line := range advice(&s) {
				fmt.Fprintln(c.ErrOrStderr(), line)
			}
			return nil
		}),
	}
}

// printStatus shows the whole as one object, or a line and a table.
func printStatus(c *cobra.Command, a *adminClient, s *admin.ClusterStatus) error {
	if done, err := printJSON(c, s); done {
		return err
	}
	w := c.OutOrStdout()
	controller := fmt.Sprintf("broker %d", s.Controller)
	if s.Controller < 0 {
		controller = "none"
	}
	b := &s.Balance
	balance := "even"
	switch {
	case b.Even:
	case b.Moves+b.Waiting > 0:
		balance = fmt.Sprintf("uneven, %s under way, %s to move", count(b.Moves, "move"), count(b.Waiting, "replica"))
	case !b.Enabled:
		balance = "uneven; automatic balancing is disabled (tidewater.balance.enable)"
	default: // a move costs something, and the next topics may even it out as well
		balance = "uneven; partitions start to move after a minute"
	}
	fmt.Fprintf(w, "Cluster     %s, incarnation %d, feature level %d (seen by broker %d)\nController  %s\n",
		s.Cluster, s.Incarnation, s.FeatureLevel, s.Asked, controller)
	var role admin.Role // a broker that is not ready reports none
	if a.get(c.Context(), admin.RolePath, &role) == nil && role.Kind == admin.RoleReadReplica {
		fmt.Fprintf(w, "Role        read replica of cluster %s\n", role.Cluster)
	}
	fmt.Fprintf(w, "Partitions  %d in %s; %d under-replicated, %d leaderless, %d without a majority\n",
		s.Partitions, count(s.Topics, "topic"), s.UnderReplicated, s.Leaderless, s.Lost)
	fmt.Fprintf(w, "Balance     %s; %d to %d replicas and %d to %d preferred leaders per broker\n", balance, b.ReplicasMin, b.ReplicasMax, b.LedMin, b.LedMax)
	if s.Tables != nil {
		fmt.Fprintf(w, "Tables      %s\n", tableAges(s.Tables))
	}
	if n := len(s.NotInBucket); n > 0 {
		const namesMax = 10
		names := strings.Join(s.NotInBucket[:min(n, namesMax)], ", ")
		if n > namesMax {
			names += ", … (all with -o json)"
		}
		fmt.Fprintf(w, "Restore     would lose records of %s: %s\n", count(n, "topic"), names)
		fmt.Fprintln(w, "            to keep them, set remote.storage.enable=true and remote.log.copy.disable=false with 'tidewater topic alter'")
	}
	problems := "none"
	if n := len(advice(s)); n > 0 {
		problems = fmt.Sprintf("%d, listed with remedies on standard error", n)
	}
	fmt.Fprintf(w, "Problems    %s\nOpen ports  %s\n\n", problems, openPorts(s))
	return printBrokers(c, s.Brokers)
}

// tableAges says how old the tables of a read replica are.
func tableAges(a *tables.AgeStatus) string {
	text := fmt.Sprintf("%d up to date", a.Tables-a.Lacking-a.Unchecked)
	if a.Unchecked > 0 {
		text += fmt.Sprintf(", %d not checked yet", a.Unchecked)
	}
	if a.Lacking > 0 {
		text += fmt.Sprintf(", %d waiting for the source's next commit; the oldest, of topic %s, is %s old",
			a.Lacking, a.Oldest, time.Duration(a.Seconds)*time.Second)
	}
	return text
}

// openPorts names the addresses that other machines can use without a login, a line for each
// broker.
func openPorts(s *admin.ClusterStatus) string {
	var lines []string
	for i, p := range s.OpenPorts {
		if i > 0 && s.OpenPorts[i-1].Broker == p.Broker {
			lines[len(lines)-1] += ", " + p.Setting
			continue
		}
		lines = append(lines, fmt.Sprintf("broker %d: %s", p.Broker, p.Setting))
	}
	if len(lines) == 0 {
		return "none"
	}
	return strings.Join(append(lines, "other machines can use these without a login; see docs/security.md"), "\n            ")
}

func printBrokers(c *cobra.Command, brokers []admin.BrokerStatus) error {
	r, err := newRows(c, "Broker", "State", "Replicas", "Leaders", "Rack", "Build", "Kafka", "RPC", "Offline since")
	if err != nil {
		return err
	}
	for i := range brokers {
		b := &brokers[i]
		since := ""
		if b.OfflineSince != nil {
			since = b.OfflineSince.Format(time.RFC3339)
		}
		if err := r.add(b.ID, b.State, b.Replicas, b.Led, b.Rack, b.Build, b.Kafka, b.RPC, since); err != nil {
			return err
		}
	}
	return r.flush()
}

// advice returns the problems and what to do about them, the worst first.
func advice(s *admin.ClusterStatus) []string {
	var down []string
	for i := range s.Brokers {
		if !s.Brokers[i].Up {
			down = append(down, strconv.Itoa(int(s.Brokers[i].ID)))
		}
	}
	brokers, answer := "broker "+strings.Join(down, " and "), "does not answer; start it"
	if len(down) > 1 {
		brokers, answer = "brokers "+strings.Join(down, " and "), "do not answer; start them"
	}
	var out []string
	if s.Controller < 0 {
		out = append(out, "no controller: the cluster accepts no changes until a majority of the brokers is running")
	}
	if s.Lost > 0 {
		what := "restart " + brokers + ". Only if their disks are lost for good, see"
		if len(down) == 0 {
			what = "the disks with these replicas were replaced. To continue with the remaining data, see"
		}
		out = append(out, fmt.Sprintf("%d partitions have lost a majority of their replicas: %s 'tidewater partition unsafe-recover --help'", s.Lost, what))
	}
	if s.Leaderless > s.Lost {
		out = append(out, fmt.Sprintf("%d partitions have no leader: if this lasts longer than a few seconds, "+
			"see 'tidewater partition list --leaderless' and the brokers' logs", s.Leaderless-s.Lost))
	}
	if n := s.UnderReplicated - s.Lost; n > 0 && len(down) > 0 {
		out = append(out, fmt.Sprintf("%d partitions are under-replicated: %s %s. "+
			"After 15 minutes the replicas are copied to other brokers, if there are enough", n, brokers, answer))
	}
	for _, p := range s.Problems {
		out = append(out, fmt.Sprintf("broker %d: %s. Remedy: %s", p.Broker, p.Cause, p.Remedy))
	}
	return out
}

func clusterBrokers() *cobra.Command {
	return &cobra.Command{
		Use:     "brokers",
		Aliases: []string{"nodes", "list"},
		Short:   "List brokers with their state and load",
		Args:    cobra.NoArgs,
		RunE: onAdmin(func(c *cobra.Command, a *adminClient, _ []string) error {
			var s admin.ClusterStatus
			if err := a.get(c.Context(), "/v1/cluster", &s); err != nil {
				return fmt.Errorf("ask for the cluster: %w", err)
			}
			return printBrokers(c, s.Brokers)
		}),
	}
}

// brokerID reads a broker's id from the command line.
func brokerID(text string) (int32, error) {
	id, err := strconv.ParseInt(text, 10, 32)
	if err != nil || id < 0 {
		return 0, usageError{fmt.Errorf("broker %q: want a broker's id, as 'tidewater cluster brokers' lists them", text)}
	}
	return int32(id), nil
}

// brokerOrSelf is brokerID, and accepts "self" for the broker at the admin address. That is for
// hooks of containers, which have no shell to insert the ID.
func (a *adminClient) brokerOrSelf(ctx context.Context, text string) (int32, error) {
	if text != "self" {
		return brokerID(text)
	}
	if len(a.urls) > 1 || a.learned {
		return 0, usageError{errors.New("'self' needs exactly one address in --admin; or name the broker by its ID")}
	}
	var s admin.ClusterStatus
	if err := a.get(ctx, "/v1/cluster", &s); err != nil {
		return 0, fmt.Errorf("read the broker's ID: %w", err)
	}
	return s.Asked, nil
}

// followEvery is how often the progress is checked.
const followEvery = 500 * time.Millisecond

func clusterMaintenance() *cobra.Command {
	var timeout time.Duration
	var force bool
	c := &cobra.Command{
		Use:   "maintenance on|off BROKER",
		Short: "Move leadership off a broker before you stop it, and allow it again afterwards",
		Long: `Move leadership off a broker before you stop it, and allow it again afterwards. With 'on', the
command returns when the broker leads no partition that another broker can lead. You can stop
the broker then. Its replicas stay and follow. Maintenance lasts across restarts until you turn
it off.
The command fails if partitions, or the controller, would lose their majority without this
broker because others are down or in maintenance. --force overrides this.
BROKER is an ID, or 'self' for the broker at --admin.`,
		Example: "  tidewater cluster maintenance on 2\n  tidewater cluster maintenance off 2",
		Args:    cobra.ExactArgs(2),
		RunE: onAdmin(func(c *cobra.Command, a *adminClient, args []string) error {
			if args[0] != "on" && args[0] != "off" {
				return usageError{fmt.Errorf("%q: want on or off, then the broker, as in 'tidewater cluster maintenance on 2'", args[0])}
			}
			id, err := a.brokerOrSelf(c.Context(), args[1])
			if err != nil {
				return err
			}
			mode := map[string]bool{"on": args[0] == "on", "force": force}
			if err := a.put(c.Context(), fmt.Sprintf("/v1/brokers/%d/maintenance", id), mode, nil); err != nil {
				return fmt.Errorf("set maintenance of broker %d: %w", id, err)
			}
			if args[0] == "off" {
				return a.now(c, id)
			}
			alone := 0
			b, err := a.follow(c, id, timeout, "the broker still leads partitions that have no other replica that is running and up to date",
				func(b *admin.BrokerStatus) (bool, string) {
					if alone = 0; b.Led > 0 {
						alone = a.ledAlone(c.Context(), id)
					}
					return b.Led <= alone, fmt.Sprintf("broker %d leads %d partitions", id, b.Led)
				})
			if err != nil {
				return fmt.Errorf("broker %d is in maintenance, but: %w", id, err)
			}
			if alone > 0 {
				fmt.Fprintf(c.ErrOrStderr(), "no other broker can lead these partitions, so they are unavailable while broker %d is down; "+
					"add replicas with 'tidewater partition replicas'\n", id)
			}
			return said(c, id, b.State, b.Replicas)
		}),
	}
	addForce(c, &force)
	c.Flags().DurationVar(&timeout, "timeout", time.Minute, "how long to wait until the broker leads nothing; maintenance stays on after a timeout")
	return c
}

func addForce(c *cobra.Command, force *bool) {
	c.Flags().BoolVar(force, "force", false, "proceed even if partitions, or the controller, may lose their majority because other brokers are missing")
}

// ledAlone counts the partitions that a broker leads and no other can.
func (a *adminClient) ledAlone(ctx context.Context, id int32) int {
	var all []admin.PartitionStatus
	if a.get(ctx, "/v1/partitions", &all) != nil {
		return 0 // it is asked again
	}
	n := 0
	for i := range all {
		if p := &all[i]; p.Leader == id && len(p.Replicas)-len(p.Missing) < 2 {
			n++
		}
	}
	return n
}

// now ends a change with how the broker is after it.
func (a *adminClient) now(c *cobra.Command, id int32) error {
	var s admin.ClusterStatus
	if err := a.get(c.Context(), "/v1/cluster", &s); err != nil {
		return fmt.Errorf("the change was made, but reading the state of broker %d failed: %w", id, err)
	}
	for i := range s.Brokers {
		if b := &s.Brokers[i]; b.ID == id {
			return said(c, id, b.State, b.Replicas)
		}
	}
	return said(c, id, "unregistered", 0)
}

// said prints the last line of a change.
func said(c *cobra.Command, id int32, state string, replicas int) error {
	r, err := newRows(c, "Broker", "State", "Replicas")
	if err != nil {
		return err
	}
	if err := r.add(id, state, replicas); err != nil {
		return err
	}
	return r.flush()
}

// follow asks for the state of a broker until ok returns true. It prints each new step to standard
// error.
func (a *adminClient) follow(c *cobra.Command, id int32, timeout time.Duration, late string,
	ok func(*admin.BrokerStatus) (bool, string),
) (*admin.BrokerStatus, error) {
	ctx, stop := context.WithTimeout(c.Context(), timeout)
	defer stop()
	last := ""
	for {
		var s admin.ClusterStatus
		err := a.get(ctx, "/v1/cluster", &s)
		for i := range s.Brokers {
			if s.Brokers[i].ID != id {
				continue
			}
			done, step := ok(&s.Brokers[i])
			if step != last {
				fmt.Fprintln(c.ErrOrStderr(), step)
				last = step
			}
			if done {
				return &s.Brokers[i], nil
			}
		}
		select {
		case <-time.After(followEvery):
		case <-ctx.Done():
			if c.Context().Err() != nil {
				return nil, c.Context().Err()
			}
			return nil, errors.Join(fmt.Errorf("not done within %s: %s", timeout, late), err)
		}
	}
}

func clusterDecommission() *cobra.Command {
	var cancel, force bool
	var timeout time.Duration
	c := &cobra.Command{
		Use:   "decommission BROKER",
		Short: "Move all replicas off a broker and remove it from the cluster",
		Long: `Move all replicas off a broker and remove it from the cluster. The command copies the replicas
to other brokers and shows the progress. Then it unregisters the broker, whose process exits.
Interrupting the command does not stop the copying: run it again to follow the progress, or
cancel with --cancel. Use the same command for a broker that is lost for good: its replicas
are copied from the remaining ones.`,
		Example: "  tidewater cluster decommission 4\n  tidewater cluster decommission 4 --cancel",
		Args:    cobra.ExactArgs(1),
		RunE: onAdmin(func(c *cobra.Command, a *adminClient, args []string) error {
			id, err := brokerID(args[0])
			if err != nil {
				return err
			}
			path := fmt.Sprintf("/v1/brokers/%d/draining", id)
			if err := a.put(c.Context(), path, map[string]bool{"on": !cancel, "force": force}, nil); err != nil {
				return fmt.Errorf("decommission broker %d: %w", id, err)
			}
			if cancel {
				return a.now(c, id)
			}
			return a.decommission(c, id, timeout)
		}),
	}
	addForce(c, &force)
	c.Flags().BoolVar(&cancel, "cancel", false, "cancel the decommission and keep the broker")
	c.Flags().DurationVar(&timeout, "timeout", 24*time.Hour, "how long to follow the progress; copying continues after a timeout")
	return c
}

// decommission follows a draining broker until it is empty, and unregisters it.
func (a *adminClient) decommission(c *cobra.Command, id int32, timeout time.Duration) error {
	_, err := a.follow(c, id, timeout, "see 'tidewater partition list --moving'", func(b *admin.BrokerStatus) (bool, string) {
		return b.Replicas == 0, fmt.Sprintf("broker %d has %d replicas left to move", id, b.Replicas)
	})
	if err != nil {
		return fmt.Errorf("replicas are still moving off broker %d; run the command again to follow: %w", id, err)
	}
	err = a.do(c.Context(), http.MethodDelete, fmt.Sprintf("/v1/brokers/%d", id), nil, nil)
	var answer *errAdmin
	if errors.As(err, &answer) && answer.status == http.StatusNotFound {
		err = nil // an attempt before this one did it
	}
	if err != nil {
		return fmt.Errorf("broker %d is empty, but could not be unregistered; run the command again: %w", id, err)
	}
	return said(c, id, "unregistered", 0)
}

package main

import (
	"bufio"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/cluster"
	"tidewater/internal/loop"
	"tidewater/internal/observe/progress"
	"tidewater/link/api"
)

// A command asks about its move every movePoll. It waits movePatience for brokers that are down.
const movePoll, movePatience = 100 * time.Millisecond, time.Minute

func linkCutover() *cobra.Command {
	c := &cobra.Command{
		Use: "cutover NAME TOPIC...", Short: "Block topics at the source, copy the rest, and accept producers here", Args: cobra.MinimumNArgs(2),
	}
	timeout := c.Flags().Duration("timeout", time.Minute, "undo the cutover if it has not ended after this time")
	quiet := c.Flags().Duration("when-quiet", 0, "first wait until the source has had no write for this time")
	noBlock := c.Flags().Bool("no-block", false, "do not change the source; records that reach it later are not copied")
	force := c.Flags().Bool("force", false, "do not contact the source; records that were not copied are lost")
	c.RunE = func(c *cobra.Command, args []string) error {
		flags := api.MoveFlags{TimeoutMs: timeout.Milliseconds(), QuietMs: quiet.Milliseconds(), NoBlock: *noBlock, Force: *force}
		return moveTopics(c, api.Request{Verb: api.Cutover, Name: args[0], Topics: args[1:], Move: flags}, cluster.MirrorCutOver)
	}
	return c
}

func linkRollback() *cobra.Command {
	c := &cobra.Command{
		Use: "rollback NAME TOPIC...", Short: "Write the newer records to the source at the same offsets, and mirror again", Args: cobra.MinimumNArgs(2),
	}
	timeout := c.Flags().Duration("timeout", 5*time.Minute, "block the source again if the rollback makes no progress for this time")
	acceptGap := c.Flags().Bool("accept-gap", false, "go on without the records that retention has deleted here")
	c.RunE = func(c *cobra.Command, args []string) error {
		r := api.Request{Verb: api.Rollback, Name: args[0], Topics: args[1:], AcceptGap: *acceptGap, Move: api.MoveFlags{TimeoutMs: timeout.Milliseconds()}}
		return moveTopics(c, r, cluster.Mirroring)
	}
	return c
}

// moveTopics prints the plan of a move, asks on a terminal, begins the move, and waits for its end.
func moveTopics(c *cobra.Command, r api.Request, want cluster.MirrorState) error {
	k, err := client(c, kgo.RequestTimeoutOverhead(linkCallTimeout))
	if err != nil {
		return err
	}
	defer k.Close()
	r.DryRun = true
	resp, err := api.Call(c.Context(), k, r)
	if err != nil {
		return err
	}
	if r.DryRun = false; len(resp.Plan) > 0 { // otherwise, the topics have moved already
		if fmt.Fprintln(c.ErrOrStderr(), strings.Join(resp.Plan, "\n")); !agrees(c) {
			return errors.New("nothing was changed")
		}
		if _, err := api.Call(c.Context(), k, r); err != nil && c.Context().Err() == nil {
			return err
		}
	}
	topics, err := awaitMove(c, k, r)
	if c.Context().Err() != nil {
		return fmt.Errorf("interrupted, but the brokers continue the %s (see 'tidewater link describe %s'): to end it, repeat it with --timeout 1ms",
			r.Verb, r.Name)
	} else if err != nil {
		return fmt.Errorf("the brokers continue the %s (see 'tidewater link describe %s'): %w", r.Verb, r.Name, err)
	}
	out, err := newRows(c, "Topic", "State")
	if err != nil {
		return err
	}
	for _, t := range topics {
		if t.State != string(want) {
			return fmt.Errorf("topic %s is %s: %s", t.Name, t.State, t.Cause)
		}
		if err := out.add(t.Name, t.State); err != nil {
			return err
		}
	}
	return out.flush()
}

// agrees asks the person at the terminal. Without a terminal, it returns true.
func agrees(c *cobra.Command) bool {
	in := c.InOrStdin()
	if !progress.IsTerminal(in) {
		return true
	}
	fmt.Fprint(c.ErrOrStderr(), "Continue? [y/N] ")
	answers := make(chan string, 1)
	go func() { // after an interrupt, it ends with the process
		line, _ := bufio.NewReader(in).ReadString('\n')
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case answer := <-answers:
		return answer == "y" || answer == "yes"
	case <-c.Context().Done():
		return false
	}
}

// awaitMove prints each step that it sees, and every few seconds what the step waits for.
func awaitMove(c *cobra.Command, k *kgo.Client, r api.Request) ([]api.Topic, error) {
	var shown api.Topic
	for answered, shownAt := time.Now(), time.Now(); ; {
		resp, err := api.Call(c.Context(), k, api.Request{Verb: api.MoveStatus, Name: r.Name, Topics: r.Topics})
		if err == nil {
			topics := resp.Links[0].Topics
			i := slices.IndexFunc(topics, func(t api.Topic) bool { return t.Step != "" })
			if answered = time.Now(); i < 0 {
				return topics, nil
			}
			if t := topics[i]; t.Step != shown.Step || t.Cause != shown.Cause && time.Since(shownAt) > 5*time.Second {
				fmt.Fprintln(c.ErrOrStderr(), strings.TrimSuffix("step "+t.Step+": "+t.Cause, ": "))
				shown, shownAt = t, answered
			}
		} else if time.Since(answered) > movePatience {
			return nil, err
		}
		if err := loop.Sleep(c.Context(), movePoll); err != nil {
			return nil, err
		}
	}
}

func linkVerify() *cobra.Command {
	return &cobra.Command{
		Use: "verify NAME [TOPIC...]", Short: "Compare the records on both sides; the exit code is 1 at a difference", Args: cobra.MinimumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			resp, err := callLink(c, api.Request{Verb: api.Verify, Name: args[0], Topics: args[1:]})
			for err == nil && !resp.Verification.Done {
				resp, err = callLink(c, api.Request{Verb: api.VerifyStatus, Name: args[0], Verification: resp.Verification.ID})
			}
			if err != nil {
				return err
			}
			out, err := newRows(c, "Topic", "Equal records", "Lag", "Deleted here", "Fault")
			if err != nil {
				return err
			}
			var fault error
			for _, t := range resp.Verification.Topics {
				if err := out.add(t.Topic, t.Records, t.Lag, t.Deleted, t.Fault); err != nil {
					return err
				}
				if t.Fault != "" && fault == nil {
					fault = fmt.Errorf("topic %s: %s", t.Topic, t.Fault)
				}
			}
			return errors.Join(out.flush(), fault)
		},
	}
}

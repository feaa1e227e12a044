// Command tidewater is the broker, and the tools for it: one binary, with one file here for each
// command. A command reads its flags, opens what it needs from other packages, and closes it. It
// has no logic of its own.
package main

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/console/filter"
	"tidewater/iceberg/worker"
	"tidewater/internal/disk"
	"tidewater/internal/featurelevel"
	"tidewater/internal/objstore"
	"tidewater/internal/spelling"
	"tidewater/schema/trial"
	"tidewater/transform/guest"
)

// Exit codes that scripts may rely on.
const (
	exitFailed     = 1 // the command failed
	exitUsage      = 2 // the command line is wrong
	exitDifference = 3 // verify found that log and table differ, or a drill or check of the bucket failed
)

// errDifference is verify's own failure: everything worked, and the answer is no.
var errDifference = errors.New("log and table differ")

// usageError is an error in the command line itself.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

func main() {
	filter.Main()
	guest.Main()
	trial.Main()
	worker.Main()
	registerClouds()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	root := rootCommand()
	showProgress(root)
	ran, err := root.ExecuteContextC(ctx)
	if err != nil {
		explained := explain(cmp.Or(ran.Context(), ctx), explainProfile(ran, explainRefusal(ran, err)))
		fmt.Fprintln(os.Stderr, "tidewater:", shortText(explained))
	}
	stop()
	os.Exit(exitCode(err))
}

// shortText returns the text of err without those descriptions of Kafka's error codes that only
// repeat the code or guess at a cause.
func shortText(err error) string {
	text := err.Error()
	for _, code := range []*kerr.Error{kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed,
		kerr.SaslAuthenticationFailed, kerr.InvalidRequest} {
		text = strings.ReplaceAll(text, code.Error(), code.Message)
	}
	return text
}

// explain adds what to do next to errors that many commands share.
func explain(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		return errors.New("interrupted")
	case errors.Is(err, featurelevel.ErrTooOld):
		// The innermost message names the data and the remedy. The steps that led there do not help.
		for inner := errors.Unwrap(err); inner != nil && inner != featurelevel.ErrTooOld; inner = errors.Unwrap(inner) {
			err = inner
		}
		return err
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return fmt.Errorf("%w (see 'tidewater topic list')", err)
	case errors.Is(err, kerr.OffsetOutOfRange):
		return fmt.Errorf("%w (see 'tidewater topic describe')", err)
	case errors.Is(err, kerr.GroupIDNotFound):
		return fmt.Errorf("%w (see 'tidewater group list')", err)
	case errors.Is(err, kgo.ErrRecordTimeout):
		return fmt.Errorf("%w (the partition has no leader, or its leader rejects records, for example because its disk is full, "+
			"or because a promote or restore has stopped or fenced this cluster: see 'tidewater cluster status' and the brokers' logs)", err)
	case errors.As(err, new(x509.UnknownAuthorityError)) && ctx.Value(targetKey{}) != nil:
		return fmt.Errorf("%w (name the cluster's CA with --tls-ca or $%s)", err, tlsCAEnv)
	case errors.Is(err, http.ErrSchemeMismatch) && ctx.Value(targetKey{}) != nil:
		return fmt.Errorf("%w (this port has no TLS; to use it anyway, write its address with http://)", err)
	case errors.Is(err, disk.ErrLocked):
		return fmt.Errorf("%w (stop that process, or choose another directory with --data-dir)", err)
	case errors.Is(err, objstore.ErrDenied):
		return fmt.Errorf("%w (check the bucket's name, --bucket-access-key and --bucket-secret-key)", err)
	}
	return err
}

func exitCode(err error) int {
	var usage usageError
	switch {
	case err == nil:
		return 0
	case errors.Is(err, errDifference):
		return exitDifference
	case errors.As(err, &usage):
		return exitUsage
	}
	return exitFailed
}

func rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "tidewater",
		Short: "A Kafka-compatible broker that keeps topics in object storage and as Iceberg tables",
		Long: `Tidewater is a broker for any Kafka client. Tiered topics keep their records in object
storage. A topic with tidewater.iceberg.mode set is also an Iceberg table that any query
engine can read.

Start here:
  tidewater dev                                 run a broker, a bucket and a catalog locally
  tidewater topic create orders --table         create a topic that is also a table
  echo '{"id": 1}' | tidewater produce orders   produce one record per line
  tidewater consume orders --from earliest      print all records
  tidewater sql "select * from orders"          query the table

Exit codes: 0 success, 1 failure, 2 invalid command line, 3 a verification found a fault.`,
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		var meant string
		if unknown := (*pflag.NotExistError)(nil); errors.As(err, &unknown) {
			meant = spelling.DidYouMean(unknown.GetSpecifiedName(), flagNames(c))
		}
		return usageError{fmt.Errorf("%w%s (see '%s --help')", err, meant, c.CommandPath())}
	})
	root.PersistentFlags().String("format", "table", "output: table, json (one object per line) or yaml (one document per object)")
	root.AddCommand(devCommand(), brokerCommand(), clusterCommand(), partitionCommand(), topicCommand(),
		groupCommand(), userCommand(), aclCommand(), produceCommand(), consumeCommand(),
		schemaCommand(), tableCommand(), verifyCommand(), replicaCommand(), restoreCommand(), s3Command(), certCommand(), featuresCommand(), versionCommand())
	root.AddCommand(bucketCommand(), roleCommand(), auditCommand(), sqlCommand(), transformCommand(), linkCommand())
	root.AddCommand(checkCommand(), debugCommand(), quotaCommand(), containerCommand())
	addProfiles(root)
	shortOutput(root)
	markUsage(root)
	listUsualFlagsFirst(root)
	return root
}

// flagNames returns the names of a command's flags.
func flagNames(c *cobra.Command) (names []string) {
	c.Flags().VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	return names
}

// markUsage has everything that is wrong with a command line found before the
// command runs, as a usage error, for exit code 2.
func markUsage(c *cobra.Command) {
	for _, sub := range c.Commands() {
		markUsage(sub)
	}
	if c.HasSubCommands() {
		c.DisableFlagsInUseLine = true
		c.Args = func(c *cobra.Command, args []string) error {
			if len(args) > 0 {
				var known []string
				for _, sub := range c.Commands() {
					if slices.Contains(sub.SuggestFor, args[0]) {
						return usageError{fmt.Errorf("unknown command %q: use '%s'", args[0], sub.CommandPath())}
					}
					known = append(known, sub.Name())
				}
				return usageError{fmt.Errorf("unknown command %q%s (see '%s --help')", args[0], spelling.DidYouMean(args[0], known), c.CommandPath())}
			}
			return nil
		}
		if c.RunE == nil {
			c.RunE = func(c *cobra.Command, _ []string) error { return c.Help() }
		}
		return
	}
	check := c.Args
	c.Args = func(c *cobra.Command, args []string) error {
		err := check(c, args)
		if err == nil {
			err = errors.Join(c.ValidateRequiredFlags(), c.ValidateFlagGroups())
		}
		if err != nil {
			return usageError{fmt.Errorf("%w (usage: %s)", err, c.UseLine())}
		}
		return checkFormat(c)
	}
}

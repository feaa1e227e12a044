package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"tidewater/broker/replicas/datadir"
	"tidewater/internal/loop"
	"tidewater/internal/setting"
	"tidewater/recovery/drill"
	"tidewater/recovery/offline"
	"tidewater/server"
)

const (
	// drillMemoryMin is what the program and a broker without partitions need, with room for garbage.
	drillMemoryMin = 256 << 20
	// drillEveryMin keeps the names of reports apart, which count seconds.
	drillEveryMin = time.Second
)

// drillFlags are the flags of 'restore --drill'.
type drillFlags struct {
	on          bool
	options     drill.Options
	verify      string
	every       time.Duration
	reportDir   string
	metricsFile string
	// set has the flags that need --drill.
	set *pflag.FlagSet
}

func addDrillFlags(c *cobra.Command) *drillFlags {
	d := &drillFlags{set: pflag.NewFlagSet("drill", pflag.ContinueOnError)}
	limits := &d.options.Limits
	*limits = drill.Limits{CPUs: 1, MemoryBytes: 1 << 30, DiskBytes: 32 << 30, ReadBytes: 64 << 30}
	c.Flags().BoolVar(&d.on, "drill", false,
		"rehearse a restore in a throw-away directory, verify it through the Kafka API, and report data loss and recovery time")
	f := d.set
	f.StringVar(&d.verify, "verify", "sample", "with --drill: which records to read, sample or all")
	f.IntVar(&d.options.Samples, "samples", 4, "with --drill: how many places of each partition a sample reads, including its start and end")
	f.DurationVar(&d.every, "every", 0, "with --drill: keep running, and start a drill at this interval; 0 runs one drill")
	f.StringVar(&d.reportDir, "report-dir", "", "with --drill: directory in which each drill saves its report as text, JSON and HTML")
	f.StringVar(&d.metricsFile, "metrics-file", "", "with --drill: file that each drill replaces with its results, in Prometheus's text format")
	f.StringVar(&d.options.Dir, "drill-dir", "", "with --drill: where to create the throw-away directory; empty uses the system's temporary directory")
	f.IntVar(&limits.CPUs, "drill-cpus", limits.CPUs, "with --drill: how many CPUs the drill may use; 0 is no limit")
	f.Var((*setting.Bytes)(&limits.MemoryBytes), "drill-memory-max", "with --drill: the drill fails if it needs more memory; 0 is no limit")
	f.Var((*setting.Bytes)(&limits.DiskBytes), "drill-disk-max", "with --drill: the drill fails if it needs more disk space; 0 is no limit")
	f.Var((*setting.Bytes)(&limits.ReadBytes), "drill-read-max", "with --drill: the drill fails if it must read more from the bucket; 0 is no limit")
	c.Flags().AddFlagSet(f)
	return d
}

// validate checks the flags, also of a restore that is no drill.
func (d *drillFlags) validate(c *cobra.Command, cfg *server.Config, opts offline.RestoreOptions) error {
	var faults []error
	when := func(bad bool, format string, args ...any) {
		if bad {
			faults = append(faults, fmt.Errorf(format, args...))
		}
	}
	if !d.on {
		// An operator who forgets --drill must not get a real restore, which fences the cluster.
		d.set.VisitAll(func(f *pflag.Flag) {
			when(f.Changed || f.Value.String() != f.DefValue, "--%s is for a drill: add --drill, or omit it for a real restore", f.Name)
		})
		return errors.Join(faults...)
	}
	l := d.options.Limits
	when(opts.TakeOver, "--drill does not affect the old cluster and --take-over fences it: choose one")
	when(c.Flags().Changed("data-dir"),
		"--drill creates and deletes a directory of its own: choose its place with --drill-dir, or keep the data with --rehearse")
	when(d.verify != "sample" && d.verify != "all", "--verify %q: want sample or all", d.verify)
	when(d.options.Samples < 2, "--samples %d: want 2 or more", d.options.Samples)
	when(d.every != 0 && d.every < drillEveryMin, "--every %s: want 0 or at least %s", d.every, drillEveryMin)
	when(l.CPUs < 0 || l.DiskBytes < 0 || l.ReadBytes < 0, "--drill-cpus, --drill-disk-max, --drill-read-max: want 0 or more")
	when(l.MemoryBytes != 0 && l.MemoryBytes < drillMemoryMin, "--drill-memory-max: want 0 or at least 256MiB")
	return errors.Join(append(faults, needBucket(*cfg))...)
}

// run runs one drill, or with --every one after the other until the process is told to end.
func (d *drillFlags) run(c *cobra.Command, cfg server.Config, opts offline.RestoreOptions) error {
	d.options.EndAtDamage, d.options.KeepPartial, d.options.WithoutPasswords = opts.EndAtDamage, opts.KeepPartial, opts.WithoutPasswords
	d.options.WithoutHashKeys = opts.WithoutHashKeys
	cfg.Build, d.options.All = buildName(), d.verify == "all"
	if d.options.Dir == "" {
		d.options.Dir = os.TempDir()
	}
	if err := d.makeOutputDirs(); err != nil {
		return err
	}
	if n := d.options.Limits.CPUs; n > 0 {
		runtime.GOMAXPROCS(min(n, runtime.GOMAXPROCS(0)))
	}
	if n := d.options.Limits.MemoryBytes; n > 0 {
		debug.SetMemoryLimit(n / 4 * 3) // garbage alone must not reach the limit
	}
	for {
		next := time.Now().Add(d.every)
		err := d.once(c, cfg)
		if d.every == 0 {
			return err
		}
		if err != nil && c.Context().Err() == nil {
			fmt.Fprintln(c.ErrOrStderr(), "tidewater:", err)
		}
		debug.FreeOSMemory()
		if loop.Sleep(c.Context(), time.Until(next)) != nil {
			return nil
		}
	}
}

// makeOutputDirs creates the directories for the results, so that a wrong path shows before a long
// drill.
func (d *drillFlags) makeOutputDirs() error {
	if d.reportDir != "" {
		if err := os.MkdirAll(d.reportDir, 0o755); err != nil {
			return fmt.Errorf("--report-dir: %w: choose a directory that you may write to", err)
		}
	}
	if err := os.MkdirAll(filepath.Dir(d.metricsFile), 0o755); err != nil {
		return fmt.Errorf("--metrics-file: %w: choose a directory that you may write to", err)
	}
	return nil
}

// once runs a drill, and prints and saves its report.
func (d *drillFlags) once(c *cobra.Command, cfg server.Config) error {
	log := slog.New(slog.NewTextHandler(c.ErrOrStderr(), &slog.HandlerOptions{Level: slog.LevelError}))
	report, err := server.Drill(c.Context(), cfg, d.options, log)
	if err != nil {
		return err
	}
	printed, err := printJSON(c, report)
	if !printed && err == nil {
		err = report.WriteText(c.OutOrStdout())
	}
	err = errors.Join(err, d.save(c, report))
	if !report.Passed {
		err = errors.Join(err, verificationError(fmt.Sprintf("the drill failed: the report lists %s; see docs/operations/drill.md",
			count(report.FailureCount, "failure"))))
	}
	return err
}

// save writes the metrics and the three forms of the report.
func (d *drillFlags) save(c *cobra.Command, report *drill.Report) error {
	if d.metricsFile != "" {
		if err := report.WriteMetrics(d.metricsFile); err != nil {
			return fmt.Errorf("--metrics-file: %w", err)
		}
	}
	if d.reportDir == "" {
		return nil
	}
	name := filepath.Join(d.reportDir, "drill-"+report.Started.Format("20060102T150405Z"))
	for ending, write := range map[string]func(io.Writer) error{".txt": report.WriteText, ".json": report.WriteJSON, ".html": report.WriteHTML} {
		var text bytes.Buffer
		if err := errors.Join(write(&text), datadir.WriteFile(name+ending, text.Bytes())); err != nil {
			return fmt.Errorf("--report-dir: %w", err)
		}
	}
	fmt.Fprintf(c.ErrOrStderr(), "saved the report as %s.txt, .json and .html\n", name)
	return nil
}

// verificationError means that a command has found a fault in what it verifies. It has the exit
// code of errDifference.
type verificationError string

func (e verificationError) Error() string        { return string(e) }
func (e verificationError) Is(target error) bool { return target == errDifference }

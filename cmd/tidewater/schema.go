package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/sr"

	"tidewater/internal/locate"
)

func schemaCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "schema",
		Short: "List, show, register, check and delete schemas of the schema registry",
		Example: `  tidewater schema add orders-value order.avsc
  tidewater schema check orders-value order-2.avsc
  tidewater schema show orders-value`,
	}
	c.PersistentFlags().String("registry", "", "URL of the schema registry; that of the cluster if empty")
	addBrokers(c)
	c.AddCommand(schemaList(), schemaShow(), schemaAdd(), schemaCheck(), schemaDelete(), schemaLevel())
	return c
}

// onRegistry runs a command with a client of the registry.
func onRegistry(do func(c *cobra.Command, registry *sr.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		registry, err := registryClient(c)
		if err != nil {
			return err
		}
		return unreached(do(c, registry, args))
	}
}

// unreached says what to do when the registry was not reached.
func unreached(err error) error {
	if unreached := (*url.Error)(nil); errors.As(err, &unreached) {
		return fmt.Errorf("%w (is the registry running? name the cluster with --brokers, or set --registry)", err)
	}
	return err
}

// registryTimeout limits one request to the registry.
const registryTimeout = 30 * time.Second

// registryIfNeeded is registryClient for a command that may never ask for a schema. If no registry
// is found, each request of the client fails with the reason.
func registryIfNeeded(c *cobra.Command) (*sr.Client, error) {
	registry, err := registryClient(c)
	if err == nil {
		return registry, nil
	}
	return sr.NewClient(sr.URLs("http://registry.invalid"), sr.PreReq(func(*http.Request) error { return err }))
}

// registryClient returns a client for --registry, or else for the registry of the command's
// cluster. The error wraps locate.ErrNone if that cluster has none.
func registryClient(c *cobra.Command) (*sr.Client, error) {
	named, found, err := findService(c, locate.Registry)
	if err != nil {
		return nil, err
	}
	web := named.HTTP(locate.Registry)
	web.Timeout = registryTimeout
	opts := []sr.ClientOpt{sr.URLs(found[0].URL), sr.HTTPClient(web)}
	user, password, err := userAndPassword(c)
	if err != nil {
		return nil, err
	}
	if user != "" {
		if err := found[0].NoPassword; err != nil {
			return nil, err
		}
		opts = append(opts, sr.BasicAuth(user, password))
	}
	registry, err := sr.NewClient(opts...)
	if err != nil {
		return nil, usageError{fmt.Errorf("--registry: %w", err)}
	}
	return registry, nil
}

func schemaList() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List all subjects with their latest schemas",
		Args:  cobra.NoArgs,
		RunE: onRegistry(func(c *cobra.Command, registry *sr.Client, _ []string) error {
			subjects, err := registry.Subjects(c.Context())
			if err != nil {
				return fmt.Errorf("list subjects: %w", err)
			}
			r, err := newRows(c, "Subject", "Version", "ID", "Type", "Schema")
			if err != nil {
				return err
			}
			for _, name := range subjects {
				one, err := registry.SchemaByVersion(c.Context(), name, -1)
				if err != nil {
					return fmt.Errorf("read subject %s: %w", name, err)
				}
				if err := r.add(name, one.Version, one.ID, one.Type.String(), r.cell(one.Schema.Schema)); err != nil {
					return err
				}
			}
			return r.flush()
		}),
	}
}

func schemaShow() *cobra.Command {
	version := -1
	c := &cobra.Command{
		Use:   "show SUBJECT",
		Short: "Print a subject's latest schema, or another version",
		Args:  cobra.ExactArgs(1),
		RunE: onRegistry(func(c *cobra.Command, registry *sr.Client, args []string) error {
			one, err := registry.SchemaByVersion(c.Context(), args[0], version)
			if err != nil {
				return fmt.Errorf("read subject %s: %w", args[0], err)
			}
			if done, err := printJSON(c, one); done {
				return err
			}
			fmt.Fprintln(c.OutOrStdout(), one.Schema.Schema)
			return nil
		}),
	}
	c.Flags().IntVar(&version, "version", version, "version to print; -1 is the latest")
	return c
}

// givenSchema declares the flags of a schema in a file, and reads it.
func givenSchema(c *cobra.Command) func(path string) (sr.Schema, error) {
	var language string
	var references []string
	c.Flags().StringVar(&language, "type", "", "AVRO, JSON or PROTOBUF; if empty, chosen by file extension: .proto, .json, otherwise Avro")
	c.Flags().StringSliceVar(&references, "reference", nil, "schema that this one references, NAME=SUBJECT:VERSION; a list")
	return func(path string) (s sr.Schema, err error) {
		text, err := os.ReadFile(path)
		if path == "-" {
			text, err = io.ReadAll(c.InOrStdin())
		}
		if err != nil {
			return s, usageError{err}
		}
		s.Schema = string(text)
		if language == "" {
			language = map[string]string{".proto": "PROTOBUF", ".json": "JSON"}[filepath.Ext(path)]
		}
		if language != "" {
			if err := s.Type.UnmarshalText([]byte(strings.ToUpper(language))); err != nil {
				return s, usageError{fmt.Errorf("--type: %w: want AVRO, JSON or PROTOBUF", err)}
			}
		}
		for _, text := range references {
			one := sr.SchemaReference{}
			name, at, ok := strings.Cut(text, "=")
			i := strings.LastIndexByte(at, ':')
			if ok && i > 0 {
				one.Name, one.Subject = name, at[:i]
				_, err = fmt.Sscan(at[i+1:], &one.Version)
			}
			if !ok || i <= 0 || err != nil {
				return s, usageError{fmt.Errorf("--reference: %q: want NAME=SUBJECT:VERSION", text)}
			}
			s.References = append(s.References, one)
		}
		return s, nil
	}
}

func schemaAdd() *cobra.Command {
	c := &cobra.Command{
		Use:   "add SUBJECT FILE",
		Short: "Register a schema under a subject; - reads it from standard input",
		Args:  cobra.ExactArgs(2),
	}
	given := givenSchema(c)
	c.RunE = onRegistry(func(c *cobra.Command, registry *sr.Client, args []string) error {
		s, err := given(args[1])
		if err != nil {
			return err
		}
		one, err := registry.CreateSchema(c.Context(), args[0], s)
		if err != nil {
			return fmt.Errorf("register %s under %s: %w", args[1], args[0], err)
		}
		if done, err := printJSON(c, one); done {
			return err
		}
		fmt.Fprintf(c.OutOrStdout(), "%s is version %d of %s, with id %d\n", args[1], one.Version, args[0], one.ID)
		return nil
	})
	return c
}

func schemaCheck() *cobra.Command {
	c := &cobra.Command{
		Use:   "check SUBJECT FILE",
		Short: "Check whether a schema is compatible with a subject, without registering it",
		Args:  cobra.ExactArgs(2),
	}
	given := givenSchema(c)
	c.RunE = onRegistry(func(c *cobra.Command, registry *sr.Client, args []string) error {
		s, err := given(args[1])
		if err != nil {
			return err
		}
		// -2 is what registering does: with the versions that the level says, also with none.
		found, err := registry.CheckCompatibility(sr.WithParams(c.Context(), sr.Verbose), args[0], -2, s)
		if err != nil {
			return fmt.Errorf("compare %s with %s: %w", args[1], args[0], err)
		}
		if !found.Is {
			return fmt.Errorf("%s is not compatible with %s: %s", args[1], args[0], strings.Join(found.Messages, ", "))
		}
		fmt.Fprintf(c.OutOrStdout(), "%s can be registered under %s\n", args[1], args[0])
		return nil
	})
	return c
}

func schemaDelete() *cobra.Command {
	version, forGood := 0, false
	c := &cobra.Command{
		Use:   "delete SUBJECT",
		Short: "Delete a subject or one version; consumers can still read its records, unless you use --for-good",
		Args:  cobra.ExactArgs(1),
		RunE: onRegistry(func(c *cobra.Command, registry *sr.Client, args []string) error {
			remove := func(how sr.DeleteHow) error {
				if version != 0 {
					return registry.DeleteSchema(c.Context(), args[0], version, how)
				}
				_, err := registry.DeleteSubject(c.Context(), args[0], how)
				return err
			}
			err := remove(sr.SoftDelete)
			var answered *sr.ResponseError
			before := errors.As(err, &answered) && (answered.ErrorCode == 40404 || answered.ErrorCode == 40406)
			if forGood && (err == nil || before) {
				err = remove(sr.HardDelete)
			} else if before {
				err = errors.New("already deleted; use --for-good to remove it permanently")
			}
			if err != nil {
				return fmt.Errorf("delete %s: %w", args[0], err)
			}
			return nil
		}),
	}
	c.Flags().IntVar(&version, "version", version, "version to delete; 0 is all")
	c.Flags().BoolVar(&forGood, "for-good", forGood, "delete permanently: records with its schema ID become unreadable")
	return c
}

func schemaLevel() *cobra.Command {
	const levels = "NONE, BACKWARD, FORWARD or FULL, the last three also with _TRANSITIVE"
	var set string
	c := &cobra.Command{
		Use:   "level [SUBJECT]",
		Short: "Show or set a subject's compatibility level, or the global one",
		Args:  cobra.MaximumNArgs(1),
		RunE: onRegistry(func(c *cobra.Command, registry *sr.Client, args []string) error {
			if len(args) == 0 {
				args = []string{sr.GlobalSubject}
			}
			results := registry.Compatibility(sr.WithParams(c.Context(), sr.DefaultToGlobal), args...)
			if set != "" {
				var level sr.CompatibilityLevel
				if err := level.UnmarshalText([]byte(strings.ToUpper(set))); err != nil {
					return usageError{fmt.Errorf("--set: %w: want %s", err, levels)}
				}
				results = registry.SetCompatibility(c.Context(), sr.SetCompatibility{Level: level}, args...)
			}
			for _, r := range results {
				if r.Err != nil {
					return fmt.Errorf("compatibility level: %w", r.Err)
				}
				fmt.Fprintln(c.OutOrStdout(), r.Level)
			}
			return nil
		}),
	}
	c.Flags().StringVar(&set, "set", "", "new level: "+levels)
	return c
}

package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"go.yaml.in/yaml/v3"

	"tidewater/internal/spelling"
)

const (
	profileEnv      = "TIDEWATER_PROFILE"
	profilesFileEnv = "TIDEWATER_PROFILES_FILE"
)

// The flags that a profile may set. A profile names files with secrets, and has no secret itself.
var (
	profileAddresses = []string{"brokers", "admin", "registry", "catalog"}
	profileFiles     = []string{"password-file", "token-file", "tls-ca", "tls-cert", "tls-key", "admin-ca"}
	profileKeys      = slices.Concat(profileAddresses, []string{"warehouse", "user", "tls", "kerberos", "kerberos-service-name"}, profileFiles)
)

// profiles is the file with the addresses and logins of clusters.
type profiles struct {
	Current  string                       `yaml:"current,omitempty"`
	Profiles map[string]map[string]string `yaml:"profiles"`

	path string // empty if the user has no home directory
}

func readProfiles() (*profiles, error) {
	p := &profiles{path: os.Getenv(profilesFileEnv)}
	if dir, err := os.UserConfigDir(); p.path == "" && err == nil {
		p.path = filepath.Join(dir, "tidewater", "profiles.yaml")
		if _, err := os.Stat(p.path); err != nil {
			return p, nil // also for a user who cannot enter the home directory, as after su
		}
	}
	text, err := os.ReadFile(p.path)
	if err == nil {
		d := yaml.NewDecoder(bytes.NewReader(text))
		d.KnownFields(true)
		err = d.Decode(p)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read profiles %s: %w (correct or remove the file)", p.path, err)
	}
	return p, nil
}

// save replaces the file in one step.
func (p *profiles) save() error {
	if p.path == "" {
		return errors.New("save profiles: there is no home directory; set $" + profilesFileEnv)
	}
	text, err := yaml.Marshal(p)
	if err != nil {
		return err
	}
	next := fmt.Sprintf("%s.new-%d", p.path, os.Getpid())
	if err = cmp.Or(os.MkdirAll(filepath.Dir(p.path), 0o700), os.WriteFile(next, text, 0o600)); err == nil {
		err = os.Rename(next, p.path)
	}
	if err != nil {
		return fmt.Errorf("save profiles: %w (choose another file with $%s)", err, profilesFileEnv)
	}
	return nil
}

func (p *profiles) find(name string) (map[string]string, error) {
	values, ok := p.Profiles[name]
	if !ok {
		return nil, usageError{fmt.Errorf("there is no profile %q%s (see 'tidewater profile list')",
			name, spelling.DidYouMean(name, slices.Sorted(maps.Keys(p.Profiles))))}
	}
	// A relative path starts at the profiles' own folder, so that the folder can move.
	values = maps.Clone(values)
	for _, key := range profileFiles {
		if path := values[key]; path != "" && path != "-" && !filepath.IsAbs(path) {
			values[key] = filepath.Join(filepath.Dir(p.path), path)
		}
	}
	return values, nil
}

func checkProfileKey(key string) error {
	if !slices.Contains(profileKeys, key) {
		return usageError{fmt.Errorf("a profile has no key %q: want one of %s", key, strings.Join(profileKeys, ", "))}
	}
	return nil
}

// applyProfile sets the flags of c that neither the command line nor the environment has set.
func applyProfile(c *cobra.Command, _ []string) error {
	flags := c.Flags()
	if !slices.ContainsFunc(profileAddresses, func(key string) bool { return flags.Lookup(key) != nil }) {
		return nil // the command connects to no cluster
	}
	if brokers := os.Getenv(brokersEnv); brokers != "" && !flags.Changed("brokers") && !flags.Changed("profile") {
		if err := flags.Set("brokers", brokers); err != nil {
			return err
		}
	}
	name := flagOr(c, "profile", profileEnv)
	p, err := readProfiles()
	if flagOr(c, "profile", "") == "" && slices.ContainsFunc(profileAddresses, flags.Changed) {
		if err == nil {
			targetOf(c).ignoredProfile = cmp.Or(name, p.Current)
		}
		return nil // the address may be another cluster's, which must not get the profile's login
	}
	if err != nil {
		return err
	}
	if name = cmp.Or(name, p.Current); name == "" {
		// A file that has moved must not turn a command to the cluster on this machine.
		if _, err := os.Stat(p.path); err != nil && os.Getenv(profilesFileEnv) != "" {
			return fmt.Errorf("read profiles: %w (correct or unset $%s)", err, profilesFileEnv)
		}
		return nil
	}
	values, err := p.find(name)
	if err != nil {
		return err
	}
	variables := map[string]string{"user": userEnv, "password-file": passwordFileEnv, "tls-ca": tlsCAEnv, "token-file": adminTokenEnv}
	dropOtherLogin(c, values)
	if flags.Changed("brokers") {
		// The profile's addresses may be those of another cluster.
		maps.DeleteFunc(values, func(key, _ string) bool { return slices.Contains(profileAddresses, key) })
	}
	for key, value := range values {
		if slices.Contains(profileAddresses, key) {
			targetOf(c).inProfile = true
		}
		err := checkProfileKey(key)
		if err == nil && flags.Lookup(key) != nil && !flags.Changed(key) && os.Getenv(variables[key]) == "" {
			err = flags.Set(key, value)
		}
		if err != nil {
			return fmt.Errorf("profile %s in %s: %w", name, p.path, err)
		}
	}
	return nil
}

// dropOtherLogin removes the values of a profile that do not belong to the user that a flag or
// variable names.
func dropOtherLogin(c *cobra.Command, values map[string]string) {
	if c.Flags().Changed("user") {
		delete(values, "kerberos")   // the command must not run as the owner of the ticket instead
		delete(values, "token-file") // nor with the admin token
	}
	if user := flagOr(c, "user", userEnv); user != "" && user != values["user"] {
		delete(values, "token-file")
		if values["user"] != "" {
			delete(values, "password-file")
		}
	}
}

// explainProfile adds to an error that the command ran without the profile. It adds nothing if the
// command has its own login, or if a broker has answered with an error code.
func explainProfile(c *cobra.Command, err error) error {
	if c.Context() == nil || exitCode(err) != exitFailed || flagOr(c, "user", userEnv) != "" || errors.As(err, new(*kerr.Error)) {
		return err
	}
	if t, ok := c.Context().Value(targetKey{}).(*target); ok && t.ignoredProfile != "" {
		return fmt.Errorf("%w (a command with an address ignores profile %s; for its TLS and login, add --profile %[2]s)", err, t.ignoredProfile)
	}
	return err
}

// addProfiles adds the command and the flag for profiles.
func addProfiles(root *cobra.Command) {
	root.PersistentFlags().String("profile", "", "profile with a cluster's addresses and login; $"+profileEnv+" if empty, then the current profile")
	root.PersistentPreRunE = applyProfile
	c := &cobra.Command{
		Use:   "profile",
		Short: "Save the addresses and logins of clusters, and switch between them",
		Long: `Save the addresses and logins of clusters, and switch between them. A profile has values for
these flags: ` + strings.Join(profileKeys, ", ") + `.
Flags and environment variables take precedence. A command line with an address ignores the
current profile and $` + profileEnv + `; add --profile to use both.`,
		Example: "  tidewater profile set prod brokers=broker-1.example:9092 tls=true user=alice password-file=alice.txt\n  tidewater profile use prod",
	}
	sub := func(use, short string, args cobra.PositionalArgs, change func(*profiles, []string) error) {
		c.AddCommand(&cobra.Command{Use: use, Short: short, Args: args, RunE: func(c *cobra.Command, args []string) error {
			p, err := readProfiles()
			if err == nil && change != nil {
				if err = change(p, args); err == nil {
					err = p.save()
				}
			}
			if err != nil {
				return err
			}
			return p.print(c)
		}})
	}
	sub("list", "List profiles", cobra.NoArgs, nil)
	sub("set NAME KEY=VALUE...", "Create or change a profile; an empty value removes its key", cobra.MinimumNArgs(2), (*profiles).set)
	sub("use [NAME]", "Make a profile the current one; without a name, use none", cobra.MaximumNArgs(1), (*profiles).use)
	sub("delete NAME", "Delete a profile", cobra.ExactArgs(1), (*profiles).delete)
	root.AddCommand(c)
}

func (p *profiles) set(args []string) error {
	values := map[string]string{}
	maps.Copy(values, p.Profiles[args[0]])
	for _, arg := range args[1:] {
		key, value, ok := strings.Cut(arg, "=")
		err := checkProfileKey(key)
		switch {
		case !ok:
			return usageError{fmt.Errorf("%q: want KEY=VALUE, such as brokers=127.0.0.1:9092", arg)}
		case value == "":
			delete(values, key)
			continue
		case (key == "tls" || key == "kerberos") && value != "true" && value != "false":
			return usageError{fmt.Errorf("%q: want %s=true or %[2]s=false", arg, key)}
		case slices.Contains(profileFiles, key) && value != "-":
			value, err = filepath.Abs(value) // the profile is used from any directory
		}
		if err != nil {
			return err
		}
		values[key] = value
	}
	if p.Profiles == nil {
		p.Profiles = map[string]map[string]string{}
	}
	p.Profiles[args[0]] = values
	return nil
}

func (p *profiles) use(args []string) (err error) {
	if p.Current = ""; len(args) > 0 {
		p.Current = args[0]
		_, err = p.find(p.Current)
	}
	return err
}

func (p *profiles) delete(args []string) error {
	_, err := p.find(args[0])
	if delete(p.Profiles, args[0]); p.Current == args[0] {
		p.Current = ""
	}
	return err
}

func (p *profiles) print(c *cobra.Command) error {
	r, err := newRows(c, "Profile", "Current", "Settings")
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(p.Profiles)) {
		var pairs []string
		for _, key := range slices.Sorted(maps.Keys(p.Profiles[name])) {
			pairs = append(pairs, key+"="+p.Profiles[name][key])
		}
		if err := r.add(name, name == p.Current, strings.Join(pairs, " ")); err != nil {
			return err
		}
	}
	return r.flush()
}

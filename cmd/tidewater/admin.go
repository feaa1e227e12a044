package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"tidewater/internal/locate"
)

const (
	// adminTimeout bounds one change; the broker waits up to 20 s for a controller.
	adminTimeout = 30 * time.Second
	// lookTimeout limits a question that a broker answers by itself. A broker that hangs accepts
	// connections and never answers, so the next one should be asked soon.
	lookTimeout = 5 * time.Second
)

// adminTokenEnv names the file with the admin token, for brokers and for these
// commands.
const adminTokenEnv = "TIDEWATER_ADMIN_TOKEN_FILE"

// adminClient asks the brokers' admin addresses, the first that answers.
type adminClient struct {
	urls  []string // scheme://host:port
	token string   // empty: none is sent
	http  http.Client
	// user and password are sent if there is no token. withheld says why a login is not sent.
	user, password string
	withheld       error
	learned        bool // the cluster has named urls, and not the user
}

// addAdmin declares the flags of commands that use the admin address.
func addAdmin(c *cobra.Command) {
	addBrokers(c)
	f := c.PersistentFlags()
	f.StringP("admin", "a", "127.0.0.1:9644",
		"admin addresses of brokers, comma-separated; with --brokers, the cluster names them. They also work while the Kafka port is down")
	f.String("token-file", "", "file with the brokers' admin token (--admin-token-file); $"+adminTokenEnv+" if empty")
	f.String("admin-ca", "", "PEM file: CA certificates of the admin address, if they differ from --tls-ca")
}

func newAdminClient(c *cobra.Command) (*adminClient, error) {
	named, found, err := findService(c, locate.Admin)
	if err != nil {
		return nil, err
	}
	a := &adminClient{http: *named.HTTP(locate.Admin), learned: named.Defaults == nil && named.Given[locate.Admin] == ""}
	if err = a.readToken(c); err == nil && a.token == "" {
		a.user, a.password, err = userAndPassword(c)
	}
	for _, e := range found {
		a.urls = append(a.urls, e.URL)
		// The request is still sent, because an address on loopback may need no login.
		if a.token != "" && e.NoToken != nil {
			a.token, a.withheld = "", e.NoToken
		}
		if a.user != "" && e.NoPassword != nil {
			a.user, a.withheld = "", e.NoPassword
		}
	}
	return a, err
}

// readToken takes the token from the file that the flag or the environment names.
func (a *adminClient) readToken(c *cobra.Command) error {
	path, err := c.Flags().GetString("token-file")
	if err != nil {
		return err
	}
	if path == "" {
		path = os.Getenv(adminTokenEnv)
	}
	if path == "" {
		return nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("read the admin token: %w", err)
	}
	if a.token = strings.TrimSpace(string(text)); a.token == "" {
		return fmt.Errorf("read the admin token: %s is empty", path)
	}
	return nil
}

// errAdmin is what a broker answered instead.
type errAdmin struct {
	status int
	text   string
}

func (e *errAdmin) Error() string { return e.text }

// get and put read the answer of the first broker that answers into into.
func (a *adminClient) get(ctx context.Context, path string, into any) error {
	return a.do(ctx, http.MethodGet, path, nil, into)
}

func (a *adminClient) put(ctx context.Context, path string, body, into any) error {
	return a.do(ctx, http.MethodPut, path, body, into)
}

func (a *adminClient) do(ctx context.Context, method, path string, body, into any) error {
	var sent []byte
	if body != nil {
		var err error
		if sent, err = json.Marshal(body); err != nil {
			return err
		}
	}
	var unreachable []error
	for _, addr := range a.urls {
		err := a.once(ctx, method, addr, path, sent, into)
		var said *errAdmin
		if err == nil || errors.As(err, &said) || ctx.Err() != nil {
			return err
		}
		unreachable = append(unreachable, err)
	}
	return fmt.Errorf("no broker answers at admin address %s; name a running broker with --brokers or --admin: %w",
		strings.Join(a.urls, ", "), errors.Join(unreachable...))
}

func (a *adminClient) once(ctx context.Context, method, addr, path string, body []byte, into any) error {
	timeout := adminTimeout
	if method == http.MethodGet {
		timeout = lookTimeout
	}
	ctx, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	req, err := http.NewRequestWithContext(ctx, method, addr+path, bytes.NewReader(body))
	if err != nil {
		return usageError{fmt.Errorf("--admin %q: want host:port", addr)}
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if a.token != "" {
		req.Header.Set("Authorization", "Bearer "+a.token)
	} else if a.user != "" {
		req.SetBasicAuth(a.user, a.password)
	}
	res, err := a.http.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		return fmt.Errorf("read the response of %s: %w", addr, err)
	}
	if res.StatusCode != http.StatusOK {
		var said struct {
			Error string `json:"error"`
		}
		if json.Unmarshal(text, &said) != nil || said.Error == "" {
			said.Error = fmt.Sprintf("%s answers %s: is it a broker's admin address?", addr, res.Status)
			if bytes.Contains(text, []byte("HTTP request to an HTTPS server")) {
				said.Error = addr + " requires TLS: use the cluster's profile (--profile), or name its CA certificate with --tls-ca"
			}
		}
		if a.withheld != nil && (res.StatusCode == http.StatusUnauthorized || res.StatusCode == http.StatusForbidden) {
			said.Error = a.withheld.Error()
		}
		return &errAdmin{res.StatusCode, said.Error}
	}
	if into == nil {
		return nil
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("decode the response of %s: %w (is it a broker's admin address?)", addr, err)
	}
	return nil
}

// onAdmin makes a command of work with an admin client.
func onAdmin(do func(c *cobra.Command, a *adminClient, args []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		a, err := newAdminClient(c)
		if err != nil {
			return err
		}
		return do(c, a, args)
	}
}

// shortOutput adds -o, the short form of --format, to sql, consume and commands with subcommands.
func shortOutput(root *cobra.Command) {
	format := root.PersistentFlags().Lookup("format")
	for _, c := range root.Commands() {
		if c.HasSubCommands() || c.Name() == "sql" || c.Name() == "consume" {
			c.PersistentFlags().VarP(format.Value, "output", "o", "the same as --format")
		}
	}
}

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"tidewater/security/certfile"
	"tidewater/security/kerberos"
)

// Environment variables with the same meaning as these flags, so that they can be set once in a
// shell.
const (
	userEnv         = "TIDEWATER_USER"
	passwordFileEnv = "TIDEWATER_PASSWORD_FILE"
	tlsCAEnv        = "TIDEWATER_TLS_CA"
)

// addLogin declares the flags for the user's credentials and the trusted CAs.
func addLogin(c *cobra.Command) {
	f := c.PersistentFlags()
	f.String("user", "", "user name for SASL SCRAM; $"+userEnv+" if empty")
	f.String("password-file", "", "file with the user's password; $"+passwordFileEnv+" if empty")
	f.Bool("tls", false, "connect with TLS; --tls-ca implies it")
	f.String("tls-ca", "", "PEM file: CA certificates that sign the certificates of all ports; $"+tlsCAEnv+" if empty, then the system's CAs")
	f.String("tls-cert", "", "PEM file: client certificate, for brokers that require one")
	f.String("tls-key", "", "PEM file: private key of tls-cert")
}

// flagOr is a flag's value, or the environment's.
func flagOr(c *cobra.Command, name, env string) string {
	if f := c.Flags().Lookup(name); f != nil && f.Value.String() != "" {
		return f.Value.String()
	}
	return os.Getenv(env)
}

// loginOptions turn the flags into a client's options.
func loginOptions(c *cobra.Command) ([]kgo.Opt, error) {
	secure, err := clientTLS(c)
	if err != nil {
		return nil, err
	}
	var opts []kgo.Opt
	if secure != nil {
		opts = append(opts, kgo.DialTLSConfig(secure))
	}
	if flagOr(c, "kerberos", "") == "true" {
		return append(opts, kgo.SASL(kerberos.Client{Service: flagOr(c, "kerberos-service-name", "")})), nil
	}
	who := scram.Auth{}
	if who.User, who.Pass, err = userAndPassword(c); who.User == "" || err != nil {
		return opts, err
	}
	return append(opts, kgo.SASL(who.AsSha512Mechanism(), who.AsSha256Mechanism())), nil
}

// userAndPassword returns the credentials of the user, "" without any.
func userAndPassword(c *cobra.Command) (user, password string, err error) {
	if user = flagOr(c, "user", userEnv); user == "" {
		return "", "", nil
	}
	path := flagOr(c, "password-file", passwordFileEnv)
	if path == "" {
		return "", "", usageError{errors.New("--password-file: name the file with the password of --user " + user)}
	}
	// A command may make several clients, and a pipe can be read only once.
	if password, known := c.Context().Value(loginPassword{}).(string); known {
		return user, password, nil
	}
	if password, err = readPassword(path); err != nil {
		return "", "", usageError{fmt.Errorf("--password-file: %w", err)}
	}
	c.SetContext(context.WithValue(c.Context(), loginPassword{}, password))
	return user, password, nil
}

// loginPassword is the key of the user's password in a command's context.
type loginPassword struct{}

// readPassword reads a file with a password. "-" is the terminal or standard input.
func readPassword(path string) (string, error) {
	if path == "-" {
		path = "/dev/stdin"
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	password := strings.TrimRight(string(text), "\r\n")
	if password == "" {
		return "", fmt.Errorf("%s contains no password", path)
	}
	return password, nil
}

func clientTLS(c *cobra.Command) (*tls.Config, error) {
	on, err := c.Flags().GetBool("tls")
	if err != nil {
		return nil, err
	}
	ca, cert, key := flagOr(c, "tls-ca", tlsCAEnv), flagOr(c, "tls-cert", ""), flagOr(c, "tls-key", "")
	if !on && ca == "" && cert == "" {
		return nil, nil
	}
	secure := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		trusted, err := certfile.ReadPool(ca)
		if err != nil {
			return nil, usageError{fmt.Errorf("--tls-ca: %w", err)}
		}
		secure.RootCAs = trusted
	}
	if cert != "" {
		pair, err := tls.LoadX509KeyPair(cert, key)
		if err != nil {
			return nil, usageError{fmt.Errorf("--tls-cert, --tls-key: %w", err)}
		}
		secure.Certificates = []tls.Certificate{pair}
	}
	return secure, nil
}

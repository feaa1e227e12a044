package connect

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"tidewater/security/certfile"
)

// clustersMax limits the clusters, because one page asks all of them at once.
const clustersMax = 16

var clusterName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// Clients returns a client for each cluster, in the order of the list. An entry is NAME=URL; a name
// that is repeated gets several workers. keysFile has logins and certificates, and may be empty.
// Clients reads the files to check them, and contacts no worker. Errors name the broker's options.
func Clients(entries []string, keysFile string) ([]*Client, error) {
	var clients []*Client
	index := func(name string) int {
		return slices.IndexFunc(clients, func(c *Client) bool { return c.name == name })
	}
	for i, entry := range entries {
		// The errors do not quote the entry, which may have a password by mistake.
		name, address, _ := strings.Cut(entry, "=")
		u, err := url.Parse(address)
		switch {
		case strings.Contains(entry, "@"):
			return nil, fmt.Errorf("connect-clusters: entry %d has a login in its URL; put the login into connect-keys-file", i+1)
		case !clusterName.MatchString(name), err != nil, u.Scheme != "http" && u.Scheme != "https", u.Host == "", strings.ContainsAny(address, "?#"):
			return nil, fmt.Errorf("connect-clusters: entry %d: want NAME=URL, such as main=http://connect.example:8083", i+1)
		}
		if index(name) < 0 {
			clients = append(clients, &Client{name: name, keysFile: keysFile, requests: make(chan struct{}, requestsMax), getTimeout: readTimeout})
		}
		c := clients[index(name)]
		c.workers = append(c.workers, strings.TrimRight(u.String(), "/"))
	}
	if len(clients) > clustersMax {
		return nil, fmt.Errorf("connect-clusters: %d clusters are too many; list at most %d", len(clients), clustersMax)
	}
	all, err := readKeys(keysFile)
	if err != nil {
		return nil, err
	}
	for i, k := range all {
		if index(k.Cluster) < 0 {
			return nil, fmt.Errorf("connect-keys-file: entry %d: the cluster %q is not in connect-clusters", i+1, k.Cluster)
		}
		if _, err := k.tls(); err != nil {
			return nil, err
		}
	}
	return clients, nil
}

// keys is an entry of the keys file. CA, Cert and Key are paths of PEM files.
type keys struct {
	Cluster, User, Password string
	CA, Cert, Key           string
}

func readKeys(file string) ([]keys, error) {
	if file == "" {
		return nil, nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("connect-keys-file: %w", err)
	}
	var all []keys
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err := d.Decode(&all); err != nil && !errors.Is(err, io.EOF) {
		// The decoder's message quotes the file, which has passwords.
		return nil, fmt.Errorf("connect-keys-file: %s: want a YAML list whose entries have cluster, and any of user, password, ca, cert and key", file)
	}
	return all, nil
}

// keys reads the client's entry. Each request does that, so that a new password or certificate
// needs no restart.
func (c *Client) keys() (keys, error) {
	all, err := readKeys(c.keysFile)
	if i := slices.IndexFunc(all, func(k keys) bool { return k.Cluster == c.name }); i >= 0 {
		return all[i], nil
	}
	return keys{}, err
}

func (k keys) tls() (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	if k.CA != "" {
		trusted, err := certfile.ReadPool(k.CA)
		if err != nil {
			return nil, fmt.Errorf("connect-keys-file: ca of %s: %w", k.Cluster, err)
		}
		cfg.RootCAs = trusted
	}
	if k.Cert != "" || k.Key != "" {
		if strings.Contains(k.Cert+k.Key, "-----") { // the next error would quote the key
			return nil, fmt.Errorf("connect-keys-file: cert and key of %s: want paths of PEM files, not their content", k.Cluster)
		}
		cert, err := tls.LoadX509KeyPair(k.Cert, k.Key)
		if err != nil {
			return nil, fmt.Errorf("connect-keys-file: cert and key of %s: %w", k.Cluster, err)
		}
		cfg.Certificates = []tls.Certificate{cert}
	}
	return cfg, nil
}

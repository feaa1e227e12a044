package clusterinit

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"tidewater/internal/objstore"
	"tidewater/internal/setting"
	"tidewater/security/authority"
)

// CertificateLife is how long the brokers' certificates are valid.
const CertificateLife = 365 * 24 * time.Hour

// Cluster describes a new cluster.
type Cluster struct {
	// Dir is the folder to create.
	Dir string
	// Hosts has a host name or IP address for each broker.
	Hosts []string
	// Bucket is the bucket's URL. Its keys may be empty.
	Bucket, AccessKey, SecretKey string
}

// Validate returns all faults at once.
func (c *Cluster) Validate() error {
	var f setting.Faults
	for i, host := range c.Hosts {
		f.Of("host", checkHost(host))
		f.When(slices.ContainsFunc(c.Hosts[:i], func(other string) bool { return strings.EqualFold(host, other) }),
			"host %s is named twice: for several brokers on one machine, use 127.0.0.1 127.0.0.2 127.0.0.3", host)
		f.When(isLoopback(host) != isLoopback(c.Hosts[0]), "hosts %s and %s cannot reach each other: use loopback addresses for all or none", c.Hosts[0], host)
	}
	_, err := objstore.Parse(c.Bucket)
	f.Add(err)
	return f.Err()
}

// SettingsFile returns the path of the settings for Hosts[i].
func (c *Cluster) SettingsFile(i int) string {
	return filepath.Join(c.Dir, fmt.Sprint("broker-", i+1), settingsFile)
}

// ProfilesFile returns the path of the administrator's profile.
func (c *Cluster) ProfilesFile() string { return filepath.Join(c.Dir, "admin", "profiles.yaml") }

// AuthorityDir returns the folder of the certificate authority.
func (c *Cluster) AuthorityDir() string { return filepath.Join(c.Dir, "authority") }

// Write creates Dir with all files of a valid cluster. It fails if Dir exists, and leaves no files
// after an error.
func (c *Cluster) Write(now time.Time) error {
	if err := os.Mkdir(c.Dir, 0o700); errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s exists, and may have the keys of a cluster: name a new folder with --dir", c.Dir)
	} else if err != nil {
		return fmt.Errorf("create the cluster's folder: %w", err)
	}
	if err := c.writeFolders(now); err != nil {
		return errors.Join(fmt.Errorf("write the cluster's files: %w", err), os.RemoveAll(c.Dir))
	}
	return nil
}

func (c *Cluster) writeFolders(now time.Time) error {
	signer, err := authority.Open(c.AuthorityDir(), now)
	if err != nil {
		return err
	}
	ca, err := os.ReadFile(signer.CertFile())
	if err != nil {
		return err
	}
	password, token := rand.Text()+"\n", rand.Text()+rand.Text()+"\n"
	shared := map[string]string{caFile: string(ca), usersFile: adminUser + ":" + password, tokenFile: token,
		metadataKeysFile: randomKey(), policyKeysFile: randomKey()}
	var brokers []string
	for i, host := range c.Hosts {
		brokers = append(brokers, net.JoinHostPort(host, kafkaPort))
		pair, err := signer.Issue([]string{host}, now, CertificateLife)
		if err != nil {
			return err
		}
		if err := writeFolder(c.SettingsFile(i), c.settings(i), shared); err != nil {
			return err
		}
		dir := filepath.Dir(c.SettingsFile(i))
		if err := errors.Join(os.Rename(pair.Cert, filepath.Join(dir, certFile)), os.Rename(pair.Key, filepath.Join(dir, keyFile))); err != nil {
			return err
		}
	}
	const passwordFile = "admin.password"
	name := filepath.Base(c.Dir)
	profile := map[string]string{"brokers": strings.Join(brokers, ","), "tls-ca": caFile,
		"user": adminUser, "password-file": passwordFile, "token-file": tokenFile}
	return writeFolder(c.ProfilesFile(), map[string]any{"current": name, "profiles": map[string]any{name: profile}},
		map[string]string{caFile: string(ca), passwordFile: password, tokenFile: token})
}

// settings returns the keys of the settings file for Hosts[i].
func (c *Cluster) settings(i int) map[string]any {
	// Brokers that have lost all disks must not found an empty cluster in place of a restore.
	keys := map[string]any{"node-id": i + 1, hostKey: c.Hosts[i], "seeds": c.Hosts, "bucket": c.Bucket, "require-unused-bucket": true}
	if strings.HasPrefix(c.Bucket, "s3://") {
		// Signing follows the ACLs, passes no key, and needs no setup in the store.
		keys["catalog-credentials"] = []string{"sign"}
	}
	if !isLoopback(c.Hosts[i]) {
		keys["data-dir"] = "/var/lib/tidewater"
	}
	for key, value := range map[string]string{"bucket-access-key": c.AccessKey, "bucket-secret-key": c.SecretKey} {
		if value != "" {
			keys[key] = value
		}
	}
	return keys
}

// randomKey returns a line for a file of package keyring.
func randomKey() string {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // it never fails
	return base64.StdEncoding.EncodeToString(key) + "\n"
}

// writeFolder creates the folder of yamlPath, with that file and the others.
func writeFolder(yamlPath string, keys map[string]any, others map[string]string) error {
	text, err := yaml.Marshal(keys)
	if err != nil {
		return err
	}
	dir := filepath.Dir(yamlPath)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for name, content := range others {
		if err := writeSecret(filepath.Join(dir, name), content); err != nil {
			return err
		}
	}
	return writeSecret(yamlPath, string(text))
}

func writeSecret(path, content string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	return errors.Join(err, f.Sync(), f.Close())
}

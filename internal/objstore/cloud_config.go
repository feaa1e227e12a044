package objstore

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// The schemes of the clouds, as Iceberg engines know them.
const (
	SchemeGCS   = "gs"
	SchemeAzure = "abfss"
)

// Forms lists the kinds of URLs that Parse reads, for help texts and errors.
const Forms = "s3://NAME?endpoint=http://HOST:PORT&region=R, gs://NAME, abfss://CONTAINER@ACCOUNT.dfs.core.windows.net or file:///PATH"

// parseCloud reads gs://bucket/prefix or abfss://container@account.dfs.domain/prefix, each with an
// optional endpoint. Its errors do not repeat the query, which may be a pasted SAS token.
func parseCloud(u *url.URL) (Config, error) {
	c := Config{Scheme: u.Scheme, Bucket: u.Host, Prefix: strings.Trim(u.Path, "/"), Endpoint: u.Query().Get("endpoint")}
	_, secret := u.User.Password()
	if secret || u.User != nil && u.Scheme == SchemeGCS {
		return Config{}, fmt.Errorf("parse bucket %s://…@%s: keys do not belong in the URL; see docs/operations/stores.md", u.Scheme, u.Host)
	}
	if u.Scheme == SchemeAzure {
		c.Bucket, c.AccountHost = u.User.Username(), u.Host
	}
	for k := range u.Query() {
		if k != "endpoint" {
			return Config{}, fmt.Errorf("parse bucket %s: unknown setting %q; the only one is endpoint, and keys do not belong in the URL", c.Root(), k)
		}
	}
	if c.Endpoint != "" && !strings.Contains(c.Endpoint, "://") {
		c.Endpoint = "https://" + c.Endpoint
	}
	return c, c.Validate()
}

// validateCloud checks what is special about the clouds.
func (c Config) validateCloud() error {
	switch {
	case c.Scheme == SchemeGCS && c.AccessKey != "":
		return errors.New("gs:// uses no access key; remove it, and set GOOGLE_APPLICATION_CREDENTIALS or use the machine's service account")
	case c.Scheme == SchemeAzure && (c.Bucket == "" || c.Account() == "" || !strings.HasPrefix(c.AccountHost, c.Account()+".dfs.")):
		return errors.New("want abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX")
	case c.Scheme == SchemeAzure && c.AccessKey != "" && c.AccessKey != c.Account():
		return fmt.Errorf("the access key must be the name of the storage account, %s, and the secret key its key or a SAS token", c.Account())
	}
	return nil
}

// Account returns the name of the Azure storage account.
func (c Config) Account() string {
	name, _, _ := strings.Cut(c.AccountHost, ".")
	return name
}

// IsSAS reports whether a secret for Azure is a shared access signature, and not an account key.
func IsSAS(secret string) bool {
	return strings.Contains(secret, "sig=") && strings.Contains(secret, "&")
}

// cloudRoot returns the URI of the bucket or container.
func (c Config) cloudRoot() string {
	if c.Scheme == SchemeAzure {
		return c.Scheme + "://" + c.Bucket + "@" + c.AccountHost
	}
	return c.Scheme + "://" + c.Bucket
}

// cloudEndpoint returns the address for requests, without a slash at the end.
func (c Config) cloudEndpoint() string {
	own := "https://storage.googleapis.com"
	if c.Scheme == SchemeAzure {
		own = "https://" + strings.Replace(c.AccountHost, ".dfs.", ".blob.", 1)
	}
	return strings.TrimRight(cmp.Or(c.Endpoint, own), "/")
}

// cloudSpellings returns the other names that engines have for a root in a cloud.
func cloudSpellings(root string) []string {
	switch scheme, rest, _ := strings.Cut(root, "://"); scheme {
	case SchemeGCS:
		return []string{"gcs://" + rest}
	case SchemeAzure:
		blob := strings.Replace(rest, ".dfs.", ".blob.", 1)
		return []string{"abfs://" + rest, "wasbs://" + blob, "wasb://" + blob, "abfss://" + blob, "abfs://" + blob}
	}
	return nil
}

// CloudProperties returns the Iceberg properties with which engines reach a bucket in a cloud.
// endpoint replaces that of c if it is not empty. secret is an account key or a SAS token for
// Azure; if it is empty, engines need credentials of their own.
func (c Config) CloudProperties(endpoint, secret string) map[string]string {
	p := map[string]string{}
	endpoint = cmp.Or(endpoint, c.Endpoint)
	if c.Scheme == SchemeGCS {
		if endpoint != "" {
			p["gcs.service.host"] = endpoint
		}
		return p
	}
	// The Java library and PyIceberg have different names for most properties.
	p["adls.account-name"] = c.Account()
	var login string
	switch {
	case IsSAS(secret):
		secret = strings.TrimPrefix(secret, "?")
		p["adls.sas-token."+c.AccountHost], p["adls.sas-token"] = secret, secret
		login = "SharedAccessSignature=" + secret
	case secret != "":
		p["adls.auth.shared-key.account.name"], p["adls.auth.shared-key.account.key"], p["adls.account-key"] = c.Account(), secret, secret
		login = "AccountName=" + c.Account() + ";AccountKey=" + secret
	}
	if endpoint != "" {
		p["adls.connection-string."+c.AccountHost] = endpoint
		if login != "" {
			p["adls.connection-string"] = "BlobEndpoint=" + endpoint + ";" + login
		}
	}
	return p
}

// cloudDomains are where the clouds' own stores are.
var cloudDomains = []string{".googleapis.com", ".core.windows.net", ".core.usgovcloudapi.net", ".core.chinacloudapi.cn"}

// CloudOf returns the bucket of a table's location in a cloud, with the settings in the table's
// properties. It is the reverse of CloudProperties.
func CloudOf(location *url.URL, properties map[string]string) (Config, error) {
	c, err := parseCloud(&url.URL{Scheme: location.Scheme, User: location.User, Host: location.Host})
	if err != nil {
		return Config{}, err
	}
	c.Endpoint = properties["gcs.service.host"]
	if c.Scheme == SchemeAzure {
		c.Endpoint = properties["adls.connection-string."+c.AccountHost]
		if secret := cmp.Or(properties["adls.sas-token."+c.AccountHost], properties["adls.auth.shared-key.account.key"]); secret != "" {
			c.AccessKey, c.SecretKey = c.Account(), secret
		}
	}
	// The catalog chose the address, and whoever receives a token can use it.
	at, err := url.Parse(c.cloudEndpoint())
	c.NoOwnTokens = err != nil || at.Scheme != "https" ||
		!slices.ContainsFunc(cloudDomains, func(domain string) bool { return strings.HasSuffix(at.Hostname(), domain) })
	return c, c.Validate()
}

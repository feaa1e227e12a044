//go:build stores

package storetest

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/sas"

	"tidewater/internal/devenv/run"
	"tidewater/internal/objstore"
	"tidewater/internal/objstore/objstoretest"
)

// account is the storage account in Azurite.
const account = "acme"

var accountKey = base64.StdEncoding.EncodeToString([]byte(secret))

// emulator runs a program until the test ends, and returns its address.
func emulator(t *testing.T, command func(host, port string) *exec.Cmd) (addr string) {
	must(t, run.FreeAddrs(&addr))
	host, port, err := net.SplitHostPort(addr)
	must(t, err)
	p, err := run.Start("emulator", filepath.Join(t.TempDir(), "emulator.log"), command(host, port))
	must(t, err)
	t.Cleanup(p.Kill)
	must(t, p.Wait(t.Context(), limit, "the emulator", func() bool { return run.Listens(addr) }))
	return addr
}

// gcsBucket starts fake-gcs-server, and returns the URL of a bucket in it.
func gcsBucket(t *testing.T) string {
	addr := emulator(t, func(host, port string) *exec.Cmd {
		return exec.Command("fake-gcs-server", "-scheme", "http", "-host", host, "-port", port, "-public-host", host+":"+port,
			"-backend", "memory", "-log-level", "error")
	})
	resp, err := http.Post("http://"+addr+"/storage/v1/b", "application/json", strings.NewReader(`{"name": "lake"}`))
	must(t, err)
	must(t, resp.Body.Close())
	return "gs://lake/some/prefix?endpoint=http://" + addr
}

// azureBucket starts Azurite, and returns the URL of a container in it.
func azureBucket(t *testing.T) string {
	addr := emulator(t, func(host, port string) *exec.Cmd {
		cmd := exec.Command("azurite-blob", "--blobHost", host, "--blobPort", port, "--inMemoryPersistence",
			"--silent", "--disableTelemetry", "--skipApiVersionCheck")
		cmd.Env = append(os.Environ(), "AZURITE_ACCOUNTS="+account+":"+accountKey)
		return cmd
	})
	endpoint := "http://" + addr + "/" + account
	c, err := container.NewClientWithSharedKeyCredential(endpoint+"/lake", sharedKey(t), nil)
	must(t, err)
	_, err = c.Create(t.Context(), nil)
	must(t, err)
	return "abfss://lake@" + account + ".dfs.core.windows.net/some/prefix?endpoint=" + endpoint
}

func sharedKey(t *testing.T) *container.SharedKeyCredential {
	key, err := container.NewSharedKeyCredential(account, accountKey)
	must(t, err)
	return key
}

// sasToken returns a token for the container with permissions such as "rwl".
func sasToken(t *testing.T, permissions string, lifetime time.Duration) string {
	token, err := sas.BlobSignatureValues{ContainerName: "lake", Permissions: permissions, ExpiryTime: time.Now().Add(lifetime).UTC()}.
		SignWithSharedKey(sharedKey(t))
	must(t, err)
	return token.Encode()
}

// keys returns access key and secret key for a user of a store. In Azure, the user is the account,
// or a SAS token.
func keys(url, user string) (access, secretKey string) {
	switch {
	case strings.HasPrefix(url, "gs:"):
		return "", ""
	case objstore.IsSAS(user):
		return account, user
	case strings.HasPrefix(url, "abfss:"):
		return account, accountKey
	}
	return user, secret
}

var clouds = map[string]func(*testing.T) string{"gcs": gcsBucket, "azure": azureBucket}

// through returns the URL of a bucket behind a proxy that changes requests.
func through(t *testing.T, bucket string, change func(*http.Request)) string {
	_, endpoint, _ := strings.Cut(bucket, "endpoint=")
	to, err := url.Parse(endpoint)
	must(t, err)
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", to.Host
		change(r.Out)
	}})
	t.Cleanup(proxy.Close)
	return strings.Replace(bucket, "http://"+to.Host, proxy.URL, 1)
}

func TestCloudsPassTheSuite(t *testing.T) {
	for name, create := range clouds {
		t.Run(name, func(t *testing.T) {
			s := open(t, create(t), account)
			objstoretest.Run(t, func(*testing.T) objstore.Store { return s })
		})
	}
}

// A broker does not start on a store that ignores conditions, or the start of a list.
func TestUnfitCloudsAreRefused(t *testing.T) {
	for name, create := range clouds {
		bucket := create(t)
		for want, ignored := range map[string][]string{
			"ignores the condition": {"If-None-Match", "ifGenerationMatch"},
			"ignore start-after":    {"startFrom", "startOffset"},
		} {
			// A SAS token does not sign what the proxy changes.
			c := &cluster{t: t, key: sasToken(t, "rwdl", time.Hour), url: through(t, bucket, func(r *http.Request) {
				query := r.URL.Query()
				for _, name := range ignored {
					r.Header.Del(name)
					query.Del(name)
				}
				r.URL.RawQuery = query.Encode()
			})}
			args := append([]string{"broker", "--kafka-addr", "127.0.0.1:0", "--admin-addr", "", "--catalog-addr", "", "--registry-addr", ""},
				c.flags(t.TempDir())...)
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			out, err := exec.CommandContext(ctx, "tidewater", args...).CombinedOutput()
			if cancel(); err == nil || !bytes.Contains(out, []byte("not fit for tiering")) || !bytes.Contains(out, []byte(want)) {
				t.Errorf("on %s without %v, the broker returns %v: %s", name, ignored, err, out)
			}
		}
	}
}

func TestMissingBucketsAreNotEmpty(t *testing.T) {
	for name, create := range clouds {
		s := open(t, strings.Replace(create(t), "//lake", "//none", 1), account)
		if _, err := s.List(t.Context(), "", "", 1); !errors.Is(err, objstore.ErrDenied) || !strings.Contains(err.Error(), "no such") {
			t.Errorf("on %s, a list returns %v", name, err)
		}
	}
}

// Azure rejects a body in which the network has changed one bit, in one request and in blocks.
func TestAzureChecksTheChecksum(t *testing.T) {
	var damage atomic.Bool
	s := open(t, through(t, azureBucket(t), func(r *http.Request) {
		if r.ContentLength > 1<<19 && damage.Load() {
			body, _ := io.ReadAll(r.Body) // a short one fails below, with another error
			body[len(body)/2] ^= 1
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
	}), account)
	for folder, size := range map[string]int{"small/": 1 << 20, "large/": 9 << 20} {
		for name, write := range writes(t, s, objstoretest.RandomBytes(size)) {
			damage.Store(true)
			if err := write(folder + name); err == nil {
				t.Errorf("%s of a damaged body succeeds", folder+name)
			}
			if _, err := s.Head(t.Context(), folder+name); !errors.Is(err, objstore.ErrNotFound) {
				t.Errorf("after %s of a damaged body, a head returns %v", folder+name, err)
			}
			damage.Store(false)
			must(t, write(folder+name))
		}
	}
}

// An expired token is not taken for a bucket that refuses deletes.
func TestExpiredSASIsDenied(t *testing.T) {
	s := open(t, azureBucket(t), sasToken(t, "rwdl", -time.Hour))
	if err := s.Delete(t.Context(), "k"); !errors.Is(err, objstore.ErrDenied) || errors.Is(err, objstore.ErrDeleteRefused) {
		t.Errorf("delete returns %v", err)
	}
}

package bundle

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"time"
)

const (
	// partBytesMax limits one file of a bundle, and partTimeout the wait for it.
	partBytesMax = 64 << 20
	partTimeout  = 20 * time.Second
)

// Collector reads brokers through their admin addresses.
type Collector struct {
	URLs  []string // scheme://host:port
	Token string   // empty sends none
	HTTP  *http.Client
	// User and Password are the login of a super user, which is sent if there is no Token.
	User, Password string
	// CPUProfile is how long each broker is profiled, in whole seconds; 0 leaves the profile out.
	CPUProfile time.Duration
	// About is the first line of the bundle's README.txt.
	About string
	// Progress gets a line for each broker, and for each file that is missing.
	Progress io.Writer
}

// refusedError says that a broker does not accept the login.
type refusedError struct{ error }

// part is a file of the bundle, and the path that returns it.
type part struct{ file, path string }

func (c *Collector) parts() []part {
	all := []part{
		{"ready.txt", "/health/ready"},
		{"log.txt", "/debug/log"},
		{"settings.json", "/debug/settings"},
		{"cluster.json", "/v1/cluster"},
		{"partitions.json", "/v1/partitions"},
		{"promotion.json", "/v1/promotion"},
		{"metrics.txt", "/metrics"},
		// With debug=2, stacks would have the arguments of functions, which may be parts of keys.
		{"goroutines.txt", "/debug/pprof/goroutine?debug=1"},
		{"heap.pprof", "/debug/pprof/heap"},
	}
	if c.CPUProfile >= time.Second {
		all = append(all, part{"cpu.pprof", fmt.Sprintf("/debug/pprof/profile?seconds=%d", int(c.CPUProfile.Seconds()))})
	}
	return all
}

// Write writes a zip archive with a folder for each broker. A bundle matters most when something is
// broken, so a file that cannot be read is only listed in README.txt, and counted in missing. Write
// fails if no broker answers, or if brokers refuse the login and return only what needs none.
func (c *Collector) Write(ctx context.Context, w io.Writer) (missing int, err error) {
	archive, r := zip.NewWriter(w), newRedactor([]string{c.Token, c.Password})
	readme, answered := c.About+"\n", false
	var refused, admitted bool
	for i, url := range c.URLs {
		_, host, _ := strings.Cut(r.redact(url), "://")
		folder := fmt.Sprintf("%d-%s/", i+1, regexp.MustCompile(`[^\w.-]+`).ReplaceAllString(host, "-"))
		fmt.Fprintf(c.Progress, "reading %s\n", host)
		var unreachable error
		for n, p := range c.parts() {
			body, err := []byte(nil), unreachable
			if err == nil {
				body, err = c.get(ctx, url, p)
			}
			if ctx.Err() != nil {
				return missing, ctx.Err()
			}
			if err != nil {
				missing++
				refused = refused || errors.As(err, new(refusedError))
				line := r.redact(fmt.Sprintf("missing %s%s: %v\n", folder, p.file, err))
				if readme += line; unreachable == nil {
					fmt.Fprint(c.Progress, line)
				}
				if n == 0 {
					unreachable = err // do not wait for each file of a broker that is down
				}
				continue
			}
			admitted = admitted || p.path != "/health/ready" && p.path != "/metrics"
			if answered = true; !strings.HasSuffix(p.file, ".pprof") {
				body = []byte(r.redact(string(body)))
			}
			if err := addFile(archive, folder+p.file, body); err != nil {
				return missing, err
			}
		}
	}
	if refused && !admitted {
		return missing, errors.New("the brokers refuse their logs, settings and state: log in as a super user, or set --token-file")
	}
	if !answered {
		return missing, errors.New("no broker answers; set --admin to the admin address of a running broker")
	}
	return missing, errors.Join(addFile(archive, "README.txt", []byte(readme)), archive.Close())
}

func (c *Collector) get(ctx context.Context, url string, p part) ([]byte, error) {
	ctx, stop := context.WithTimeout(ctx, partTimeout+c.CPUProfile)
	defer stop()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+p.path, nil)
	if err != nil {
		return nil, err
	}
	if c.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token)
	} else if c.User != "" {
		req.SetBasicAuth(c.User, c.Password)
	}
	res, err := c.HTTP.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, partBytesMax+1))
	switch {
	case err != nil:
		return nil, err
	case len(body) > partBytesMax:
		return nil, fmt.Errorf("it is larger than %d MiB", partBytesMax>>20)
	case p.path == "/health/ready" && res.StatusCode == http.StatusServiceUnavailable:
		return body, nil // the reason why the broker is not ready
	case res.StatusCode != http.StatusOK:
		err = fmt.Errorf("%s: %.300s", res.Status, strings.Join(strings.Fields(string(body)), " "))
		if res.StatusCode == http.StatusUnauthorized || res.StatusCode == http.StatusForbidden {
			err = refusedError{err}
		}
		return nil, err
	}
	return body, nil
}

func addFile(archive *zip.Writer, name string, body []byte) error {
	header := &zip.FileHeader{Name: name, Method: zip.Deflate, Modified: time.Now()}
	header.SetMode(0o600)
	f, err := archive.CreateHeader(header)
	if err == nil {
		_, err = f.Write(body)
	}
	return err
}

package watch

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"tidewater/internal/loop"
	"tidewater/security/certfile"
)

const (
	// replicasMax limits the addresses, because each has a goroutine and a row on one page.
	replicasMax = 32
	// pollEvery is the default of Config.Every. It equals the pause between two samples of the history.
	pollEvery = 5 * time.Second
	// pollTimeout limits one request, including its body.
	pollTimeout = 3 * time.Second
	// headerBytesMax limits the headers of an answer, and errorBytesMax the text of an error, which
	// may quote them.
	headerBytesMax = 16 << 10
	errorBytesMax  = 200
)

var replicaName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// Config has the broker's settings. Errors of New name them.
type Config struct {
	// Replicas are NAME=URL, each with the admin address of one broker of a read replica.
	Replicas []string
	// DrillMetrics is the path or URL of a drill's metrics file; empty is none.
	DrillMetrics string
	// CA is a PEM file with the authorities for https; empty uses those of the system.
	CA string
	// Every is the pause between two polls; 0 is five seconds.
	Every time.Duration
}

// Watcher has the newest results. It is safe for concurrent use.
type Watcher struct {
	cfg    Config
	client *http.Client

	mu       sync.Mutex
	replicas []Replica // in the order of Config.Replicas
	drill    Drill
}

// New checks the settings, and returns a watcher without results. It contacts no address.
func New(cfg Config) (*Watcher, error) {
	w := &Watcher{cfg: cfg}
	w.drill.Location, _, _ = strings.Cut(cfg.DrillMetrics, "?")
	if len(cfg.Replicas) > replicasMax {
		return nil, fmt.Errorf("console-replicas: %d entries are too many; list at most %d", len(cfg.Replicas), replicasMax)
	}
	// The errors do not quote a URL, which may have a password by mistake.
	for i, entry := range cfg.Replicas {
		name, address, _ := strings.Cut(entry, "=")
		if !replicaName.MatchString(name) || !validURL(address) || strings.Contains(address, "?") {
			return nil, fmt.Errorf("console-replicas: entry %d: want NAME=URL of an admin address, without a login, such as eu=http://replica.example:9744",
				i+1)
		}
		if slices.ContainsFunc(w.replicas, func(r Replica) bool { return r.Name == name }) {
			return nil, fmt.Errorf("console-replicas: the name %s is used twice; give each broker of a replica its own name", name)
		}
		w.replicas = append(w.replicas, Replica{Name: name, URL: strings.TrimRight(address, "/")})
	}
	if isRemote(cfg.DrillMetrics) && !validURL(cfg.DrillMetrics) {
		return nil, errors.New("console-drill-metrics: want a path, or a URL without a login, such as http://drill.example:9100/metrics")
	}
	secure := &tls.Config{MinVersion: tls.VersionTLS12}
	if cfg.CA != "" {
		trusted, err := certfile.ReadPool(cfg.CA)
		if err != nil {
			return nil, fmt.Errorf("console-watch-ca: %w", err)
		}
		secure.RootCAs = trusted
	}
	w.client = &http.Client{
		Timeout: pollTimeout,
		// A redirect could lead the broker to any address that it can reach.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: (&net.Dialer{Timeout: pollTimeout}).DialContext, TLSClientConfig: secure, TLSHandshakeTimeout: pollTimeout,
			DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: headerBytesMax,
		},
	}
	return w, nil
}

func isRemote(location string) bool { return strings.Contains(location, "://") }

func validURL(address string) bool {
	u, err := url.Parse(address)
	return err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "" && !strings.ContainsAny(address, "@#")
}

// Run polls until ctx ends. cluster is the ID of this broker's cluster. Each address has its own
// goroutine, so one that hangs does not delay the others.
func (w *Watcher) Run(ctx context.Context, cluster string) error {
	var polling sync.WaitGroup
	repeat := func(poll func()) {
		polling.Go(func() {
			poll()
			_ = loop.Every(ctx, cmp.Or(w.cfg.Every, pollEvery), poll) // it never fails
		})
	}
	for i := range w.cfg.Replicas {
		repeat(func() { w.pollReplica(ctx, i) })
	}
	if w.cfg.DrillMetrics != "" {
		repeat(func() { w.pollDrill(ctx, cluster) })
	}
	polling.Wait()
	return nil
}

// statusError is an HTTP status other than 200.
type statusError int

func (s statusError) Error() string { return fmt.Sprintf("the answer has the HTTP status %d", int(s)) }

// get returns the body at an address.
func (w *Watcher) get(ctx context.Context, address string, bytesMax int64) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	response, err := w.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, statusError(response.StatusCode)
	}
	return readAtMost(response.Body, bytesMax)
}

func readAtMost(r io.Reader, bytesMax int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, bytesMax+1))
	if int64(len(text)) > bytesMax {
		return nil, fmt.Errorf("the answer is larger than %d KiB", bytesMax>>10)
	}
	return text, err
}

// describe returns a short text for the error of a poll.
func describe(err error) string {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Sprintf("timeout after %d s", pollTimeout/time.Second)
	}
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err // the page shows the URL already
	}
	text := err.Error()
	if len(text) > errorBytesMax {
		text = text[:errorBytesMax] + "…"
	}
	return strings.ToValidUTF8(text, "")
}

package admin

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"tidewater/broker/auditlog"
	"tidewater/internal/httpserver/webguard"
	"tidewater/internal/limit/fair"
	"tidewater/internal/observe/bundle"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/phrase"
)

// Config is what the admin address needs from its broker.
type Config struct {
	// TokenFile has the token that everything but health and metrics requires. Without a token,
	// only a Loopback address, which other machines cannot reach, serves the rest. The login of a
	// super user replaces the token.
	TokenFile string
	Loopback  bool
	Kerberos  bool // clients log in with tickets, so Loopback does not replace the token
	Log       *slog.Logger
	Lines     *loglimit.Lines // of Log, for lines that clients can cause
	Bundle    *bundle.Source  // nil serves no log and no settings
	Audit     *auditlog.Log   // gets the requests with a wrong token; may be nil
	// Ready returns why the broker cannot serve clients yet, nil when it can.
	Ready   func() error
	Metrics prometheus.Gatherer
	// Role returns nil while the broker starts or stops.
	Role func() *Role
	// Cluster returns nil until the broker has found its cluster.
	Cluster func() *Cluster
}

// NewHandler returns the handler of the admin address.
func NewHandler(cfg Config) http.Handler {
	open := http.NewServeMux()
	open.HandleFunc("GET /health/live", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "live") })
	open.HandleFunc("GET /health/ready", func(w http.ResponseWriter, _ *http.Request) {
		if err := cfg.Ready(); err != nil {
			http.Error(w, phrase.Message(err.Error()), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ready")
	})
	open.HandleFunc("GET "+RolePath, cfg.serveRole)
	open.Handle("GET /metrics", limitScrapes(promhttp.HandlerFor(cfg.Metrics, promhttp.HandlerOpts{})))
	guarded := http.NewServeMux()
	guarded.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "/health/live\n/health/ready\n/health/role\n/metrics\n/v1/cluster\n/v1/partitions\n/debug/pprof/")
	})
	// Profiles tell an operator where time and memory go.
	guarded.HandleFunc("GET /debug/pprof/", pprof.Index)
	guarded.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	guarded.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	if cfg.Bundle != nil {
		cfg.Bundle.Handle(guarded)
	}
	cfg.handleCluster(guarded)
	g := authMiddleware{tokenFile: cfg.TokenFile, loopback: cfg.Loopback, kerberos: cfg.Kerberos, log: cfg.Log, lines: cfg.Lines, audit: cfg.Audit,
		cluster: cfg.Cluster}
	open.Handle("/", g.before(guarded))
	return open
}

// A scrape needs no login, and keeps all series in memory until its client has read them.
const (
	scrapesMax, scrapesPerAddressMax = 4, 2
	scrapeTimeout                    = 30 * time.Second
)

// limitScrapes lets addresses take turns at next.
func limitScrapes(next http.Handler) http.Handler {
	turns := fair.NewTurns(scrapesMax, scrapesPerAddressMax)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from, _ := netip.ParseAddrPort(r.RemoteAddr) // clients without an address count as one
		served := turns.Do(r.Context(), fair.Client{Address: from.Addr()}, func() {
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(scrapeTimeout)) // net/http removes it after the request
			webguard.IgnoreBodyOfGet(w, r)
			next.ServeHTTP(w, r)
		})
		if !served {
			http.Error(w, "too many scrapes are in progress; try again", http.StatusServiceUnavailable)
		}
	})
}

package console

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/broker/loopback"
	"tidewater/broker/tables"
	"tidewater/console/connect"
	"tidewater/console/internal/oidc"
	"tidewater/console/preview"
	"tidewater/console/report"
	"tidewater/console/session"
	"tidewater/console/watch"
	"tidewater/iceberg/scan"
	"tidewater/internal/clientnet"
	"tidewater/internal/httpserver/webguard"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/topicconfig"
	"tidewater/schema"
	"tidewater/schema/serde"
	"tidewater/security/auth"
)

const (
	// visitsMax limits the requests in progress. One person gets few of them, because they can all
	// compute at once.
	visitsMax, visitsPerPersonMax = 64, 8
	// pageTimeout limits a page or a change, and longTimeout a response that is streamed.
	pageTimeout = 20 * time.Second
	longTimeout = time.Hour
	// formBytesMax limits the body of a request: a record of 1 MB, in the encoding of forms.
	formBytesMax = 4 << 20
	// transferTimeout is how long a browser may take to send a form, or to read a page.
	transferTimeout = 20 * time.Second
)

// contentPolicy allows only the console's own files, and no frame around it.
const contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// Login is how people show who they are.
type Login int

const (
	// NoLogin lets in everybody who reaches the console, as User:ANONYMOUS.
	NoLogin Login = iota
	// TokenLogin requires the admin token. It is for clusters that have one and no login for Kafka
	// clients. The principal is User:ANONYMOUS, as it is for those.
	TokenLogin
	// PasswordLogin requires the name and password of one of the cluster's users.
	PasswordLogin
)

// Config is what the console needs before its broker has started.
type Config struct {
	Node  int32
	Build string
	// Hosts are the names by which browsers may reach the console, in addition to localhost and
	// addresses.
	Hosts []string
	Login Login
	// TokenFile has the admin token, for TokenLogin.
	TokenFile string
	// Provider is a second way to log in for PasswordLogin, and requires Cluster.Authorizer; nil is
	// none.
	Provider *oidc.Client
	// URL is where browsers reach the console, without a slash at its end; it may be empty. Its path
	// must pass CheckPath.
	URL string
	// Private is set if only trusted machines reach the console. NoLogin requires it.
	Private bool
	// Audited is set if this broker records changes in the audit log.
	Audited bool
	Memory  *memory.Budget
	Log     *slog.Logger
	Lines   *loglimit.Lines // of Log, for lines that clients can cause
}

// Cluster is what the pages show. Its functions must be safe for concurrent use.
type Cluster struct {
	View     func() *cluster.View
	Settings func(*cluster.Topic) topicconfig.Settings
	// Admin has the status of the cluster and its partitions.
	Admin   *admin.Cluster
	Kafka   *loopback.Relay
	Reports *report.Service
	// Bucket returns the URL of the bucket; it is nil without one.
	Bucket      func() string
	ReadReplica bool
	// Source is the ID of the cluster that a read replica follows.
	Source string
	// Watcher has the read replicas and the last drill; nil unless the cluster writes to a bucket.
	Watcher *watch.Watcher
	// RestoreWindow is set if Bucket is. It may ask the bucket.
	RestoreWindow func(context.Context) RestoreWindow
	// Table loads a topic's table and its dead letters; it is nil if the cluster writes no tables.
	Table func(context.Context, *cluster.Topic) (rows, dead *scan.Table, err error)
	// FreshenTable commits the records that wait for these tables. It is set if Table is.
	FreshenTable func(ctx context.Context, topic *cluster.Topic, user string) error
	// Tables has the catalog, whose methods check no ACL. It is set if Table is.
	Tables *tables.Tables
	// Catalog returns the URL at which this broker's Iceberg catalog listens; nil if it has none.
	Catalog func() string
	// Proxy is the URL at which this broker's HTTP proxy listens; empty if it has none.
	Proxy string
	// Schemas answers a GET request to the schema registry.
	Schemas func(ctx context.Context, path string) (schema.Answer, error)
	// SchemaCache has the compiled schemas of the broker.
	SchemaCache *serde.Cache
	// CheckSchema asks the registry whether a subject would accept the schema in body.
	CheckSchema func(ctx context.Context, subject string, body []byte) (schema.Answer, error)
	// ChangeSchemas sends any request to the registry. It checks no ACL.
	ChangeSchemas func(ctx context.Context, method, path string, body []byte) (schema.Answer, error)
	// Connect has a client for each Kafka Connect cluster.
	Connect []*connect.Client

	// Authorizer has the ACLs; nil allows everything.
	Authorizer *auth.Authorizer
	Logins     *auth.Logins
	// Stamp returns bytes that change with a user's password, and false if there is no such user.
	Stamp func(user string) ([]byte, bool)
}

// Console is the web console of one broker. It is safe for concurrent use.
type Console struct {
	cfg         Config
	path        string // of cfg.URL
	mux         *http.ServeMux
	cluster     atomic.Pointer[Cluster] // nil while the broker starts
	sessions    *session.Store
	visits      *fair.Capped
	memory      *fair.Limit
	tableReads  *fair.Limit
	tableMemory *preview.Memory
	queries     *fair.Capped
	exchanges   *fair.Limit
	messages    messageLimiters
	// formToken is the form token of visitors without a session.
	formToken string

	schemaCalls, listings *fair.Capped
}

// New returns a console. Until Attach, its pages say that the broker is starting.
func New(cfg Config) *Console {
	c := &Console{cfg: cfg, path: pathOf(cfg.URL), mux: http.NewServeMux(), sessions: session.NewStore(time.Now),
		visits: fair.NewTurns(visitsMax, visitsPerPersonMax), formToken: rand.Text()}
	c.memory = cfg.Memory.Limit(memory.Console, fair.Config{Overdraft: true})
	c.tableReads, c.tableMemory = fair.New(fair.Config{Max: tableReadsMax}), preview.NewMemory(cfg.Memory)
	c.queries = fair.NewTurns(queriesMax, queriesPerPersonMax)
	c.exchanges = fair.New(fair.Config{Max: exchangesMax})
	c.messages = newMessageLimiters(cfg.Memory.Turns(memory.ConsoleReads, readBytes))
	c.schemaCalls = fair.NewTurns(schemaCallsMax, schemaCallsPerPersonMax)
	c.listings = fair.NewTurns(visitsMax, listingsPerPersonMax)
	c.routes()
	return c
}

// Attach lets the console show a cluster.
func (c *Console) Attach(cl *Cluster) { c.cluster.Store(cl) }

// routes lists all pages.
func (c *Console) routes() {
	c.mux.HandleFunc("GET /static/", serveStatic)
	c.handlePublic("GET /login", loginPage)
	c.handlePublic("POST /login", logIn)
	if c.cfg.Provider != nil {
		c.handlePublic("GET "+providerPath, beginProviderLogin)
		c.handlePublic("GET "+CallbackPath, finishProviderLogin)
	}
	c.handle("POST /logout", logOut)
	c.handle("GET /{$}", listing(overviewPage))
	c.handle("GET /find", listing(findPage))
	c.handle("GET /topics", listing(topicsPage))
	c.handle("GET /create-topic", createTopicPage)
	c.handle("POST /create-topic", createTopicPage)
	c.handle("GET /topics/{name}", topicHome)
	c.handle("GET /topics/{name}/partitions", listing(partitionsPage))
	c.handle("GET /topics/{name}/groups", listing(topicGroupsPage))
	c.handle("GET /topics/{name}/table", tablePage)
	c.handle("GET /topics/{name}/table/query", tableQueryPage)
	c.handle("GET /topics/{name}/table/files", tableFilesPage)
	c.handle("GET /topics/{name}/settings", settingsPage)
	c.handle("POST /topics/{name}/settings", changeTopic(setProperty))
	c.handle("POST /topics/{name}/trim", changeTopic(trimTopic))
	c.handle("POST /topics/{name}/delete", changeTopic(deleteTopic))
	c.handle("GET /groups", listing(groupsPage))
	c.handle("GET /group", listing(groupPage))
	c.handle("GET /group/reset", listing(resetPage))
	c.handle("POST /group/reset", resetOffsets)
	c.handle("GET /tables", listing(tablesPage))
	c.handle("GET /tables/views", listing(viewsPage))
	c.handle("GET /tables/view", viewPage)
	c.handle("GET /sql", sqlPage)
	c.handle("GET /schemas", schemasPage)
	c.handle("GET /schema", schemaPage)
	c.handle("GET /schema/check", schemaCheckPage)
	c.handle("POST /schema/check", schemaCheckPage)
	c.formRoutes()
	c.connectRoutes()
	c.transformRoutes()
	c.handle("GET /links", linksPage)
	c.handle("GET /link", linkPage)
	c.handle("GET /brokers", brokersPage)
	c.handle("GET /bucket", bucketPage)
	c.handle("GET /transactions", listing(transactionsPage))
	c.handle("GET /transactions/producers", listing(producersPage))
	c.handle("GET /audit", auditPage)
	c.handle("GET /access", usersPage)
	c.handle("GET /access/roles", rolesPage)
	c.handle("GET /access/account", accountPage)
	c.handle("GET /access/acls", aclsPage)
	c.handle("GET /access/quotas", quotasPage)
	c.messageRoutes()
	c.handle("/", func(*pageRequest) error {
		return refuse(http.StatusNotFound, "There is no page at this address. Choose one from the menu.")
	})
}

// Before returns a handler that serves the console, and passes the requests for the rest of the
// admin address to api.
func (c *Console) Before(api http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if forAPI(r) {
			api.ServeHTTP(w, r)
			return
		}
		webguard.IgnoreBodyOfGet(w, r)
		h := w.Header()
		h.Set("Content-Security-Policy", contentPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		if err := webguard.CheckPage(r, c.cfg.Hosts, "http-hosts"); err != nil {
			c.cfg.Lines.Warn(clientnet.Addr(r.RemoteAddr), "rejected a request to the console", "method", r.Method, "path", r.URL.Path, "error", err)
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		c.mux.ServeHTTP(w, r)
	})
}

// forAPI reports whether a request is for health, metrics, profiles or the admin API. At the root,
// programs get the list of these, and browsers the console.
func forAPI(r *http.Request) bool {
	switch first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/"); first {
	case "health", "metrics", "v1", "debug":
		return true
	case "":
		return !strings.Contains(r.Header.Get("Accept"), "text/html") && r.Header.Get("HX-Request") == ""
	}
	return false
}

// A handler answers a request. If it returns an error before it has written anything, the visitor
// gets an error page.
type handler func(*pageRequest) error

// handle adds a page that requires a login, if the cluster has one.
func (c *Console) handle(pattern string, h handler) { c.add(pattern, h, pageTimeout, false) }

// handleLong is handle for a response that is streamed. The handler must set a write deadline for
// each part that it writes.
func (c *Console) handleLong(pattern string, h handler) { c.add(pattern, h, longTimeout, false) }

// handlePublic adds a page that requires no login.
func (c *Console) handlePublic(pattern string, h handler) { c.add(pattern, h, pageTimeout, true) }

func (c *Console) add(pattern string, h handler, timeout time.Duration, public bool) {
	c.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		ctx, stop := context.WithTimeout(r.Context(), timeout)
		defer stop()
		v := &pageRequest{console: c, cluster: c.cluster.Load(), ctx: ctx, w: w, r: r, from: clientnet.Addr(r.RemoteAddr)}
		defer v.end()
		err := v.admit(public)
		if err == nil {
			v.ctx = fair.WithClient(v.ctx, v.person())
			err = h(v)
		}
		if err != nil {
			v.fail(err)
		}
	})
}

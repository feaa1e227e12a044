package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"time"

	"tidewater/broker/access"
	"tidewater/broker/admin/bill"
	"tidewater/broker/cluster"
	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/httpserver"
	"tidewater/internal/phrase"
)

// Cluster shows and changes the cluster. Any broker answers; the controller carries out changes.
type Cluster struct {
	// Authenticator checks the logins of super users.
	Authenticator *access.Authenticator

	Node       int32 // this broker
	Controller *cluster.Controller
	Observer   cluster.Observer // what this broker knows itself
	Problems   *Problems
	Promotion  Promotion
	TopicJobs  *TopicJobs    // nil if this broker does not write to a bucket
	Bill       *bill.Service // the same
	// ResolveTable carries out what a person chose for a table that stopped, and MaintainTable does a
	// maintenance job. Both are nil if this broker writes no tables.
	ResolveTable  func(ctx context.Context, table catalog.Ident, choice snapshot.Resolution) error
	MaintainTable func(ctx context.Context, table catalog.Ident, job maintain.Job) (maintain.Report, error)
	// TableAges is nil except on a read replica that serves a catalog.
	TableAges func() *tables.AgeStatus
}

// failure is the answer to a request that failed.
type failure struct {
	Error string `json:"error"`
}

// bodyBytesMax bounds a request's body: they are a few words.
const bodyBytesMax = 64 << 10

// changeTimeout bounds how long a change may wait for the controller.
const changeTimeout = 20 * time.Second

// handleCluster adds the cluster's paths.
func (cfg *Config) handleCluster(mux *http.ServeMux) {
	handle := func(pattern string, do func(*Cluster, *http.Request) (any, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			r.Body = http.MaxBytesReader(w, r.Body, bodyBytesMax)
			var answer any
			err := errNotKnown
			if c := cfg.Cluster(); c != nil {
				answer, err = do(c, r)
			}
			w.Header().Set("Content-Type", "application/json")
			if err != nil {
				w.WriteHeader(statusCode(err))
				answer = failure{phrase.Message(err.Error())}
			}
			_ = json.NewEncoder(w).Encode(answer) // a client that went away is no loss
		})
	}
	handle("GET /v1/cluster", func(c *Cluster, r *http.Request) (any, error) { return c.Status(r.Context()), nil })
	handle("GET /v1/partitions", func(c *Cluster, r *http.Request) (any, error) { return c.Partitions(r.URL.Query().Get("topic")) })
	handle("PUT /v1/brokers/{id}/maintenance", setMode((*cluster.Controller).SetMaintenance))
	handle("PUT /v1/brokers/{id}/draining", setMode((*cluster.Controller).SetDraining))
	handle("DELETE /v1/brokers/{id}", onBroker(func(ctx context.Context, c *Cluster, node int32, _ *http.Request) (any, error) {
		return struct{}{}, c.Controller.UnregisterBroker(ctx, node)
	}))
	handle("DELETE /v1/secret", func(c *Cluster, r *http.Request) (any, error) {
		ctx, stop := context.WithTimeout(r.Context(), changeTimeout)
		defer stop()
		return struct{}{}, c.Controller.RotateSecret(ctx)
	})
	handle("PUT /v1/topics/{name}/replicas", (*Cluster).setReplicas)
	handle("PUT /v1/tables/{name}/choice", (*Cluster).resolveTable)
	handle("PUT /v1/tables/{name}/job", (*Cluster).maintainTable)
	handle("GET /v1/tables/{name}/job", (*Cluster).maintainTable)
	handle("POST /v1/topic-jobs", (*Cluster).beginTopicJob)
	handle("GET /v1/topic-jobs/{id}", (*Cluster).topicJob)
	handle("GET /v1/bucket/requests", func(c *Cluster, r *http.Request) (any, error) {
		if c.Bill == nil {
			return nil, fmt.Errorf("%w: this broker does not write to a bucket; ask one of the writable cluster", cluster.ErrInvalidRequest)
		}
		return c.Bill.Read(r.Context()), nil
	})
	handle("GET /v1/promotion", func(c *Cluster, _ *http.Request) (any, error) { return c.Promotion.Status(), nil })
	handle("PUT /v1/promotion", (*Cluster).beginPromotion)
	handle("DELETE /v1/promotion", (*Cluster).cancelPromotion)
}

var (
	errNotKnown = fmt.Errorf("%w: this broker has not found its cluster yet; its log says what it waits for", cluster.ErrNotReady)
	errInput    = errors.New("the request is not understood")
)

// statusCode is the HTTP status of an error.
func statusCode(err error) int {
	switch {
	case errors.Is(err, cluster.ErrUnknownBroker), errors.Is(err, cluster.ErrUnknownTopic):
		return http.StatusNotFound
	case errors.Is(err, errInput), errors.Is(err, cluster.ErrInvalidReplicationFactor), errors.Is(err, maintain.ErrInvalidJob):
		return http.StatusBadRequest
	case errors.Is(err, cluster.ErrInvalidRequest), errors.Is(err, cluster.ErrMoving), errors.Is(err, snapshot.ErrNoResolution),
		errors.Is(err, commit.ErrNotReady):
		return http.StatusConflict
	case errors.Is(err, cluster.ErrNotController), errors.Is(err, cluster.ErrNotReady), errors.Is(err, cluster.ErrUnknownOutcome),
		errors.Is(err, commit.ErrClosed):
		return http.StatusServiceUnavailable
	}
	return http.StatusInternalServerError
}

// onBroker reads the broker's id from the path, and bounds the time of a change.
func onBroker(do func(ctx context.Context, c *Cluster, node int32, r *http.Request) (any, error)) func(*Cluster, *http.Request) (any, error) {
	return func(c *Cluster, r *http.Request) (any, error) {
		id, err := strconv.ParseInt(r.PathValue("id"), 10, 32)
		if err != nil {
			return nil, fmt.Errorf("%w: broker id %q", errInput, r.PathValue("id"))
		}
		if v := c.Controller.View(); v.Broker(int32(id)) == nil {
			var known []int32
			for _, b := range v.Brokers() {
				known = append(known, b.ID)
			}
			return nil, fmt.Errorf("%w: %d; there are %v", cluster.ErrUnknownBroker, id, known)
		}
		ctx, stop := context.WithTimeout(r.Context(), changeTimeout)
		defer stop()
		return do(ctx, c, int32(id), r)
	}
}

// body reads a request that changes something. It must say that it is JSON: a
// web page that a browser shows cannot, without the browser asking first.
func body(r *http.Request, into any) error {
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return fmt.Errorf("%w: its content type must be application/json", errInput)
	}
	d := json.NewDecoder(r.Body)
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: %w", errInput, err)
	}
	httpserver.Decoded(r, into)
	return nil
}

// Decode decodes the JSON of a request whose type this package does not know.
type Decode func(into any) error

// decodeLater reads the body of a request, and returns the function that decodes it.
func decodeLater(r *http.Request) (Decode, error) {
	text := json.RawMessage("{}")
	return func(into any) error {
		httpserver.Decoded(r, into)
		return json.Unmarshal(text, into)
	}, body(r, &text)
}

// setMode puts a broker into a mode, or takes it out of the mode.
func setMode(set func(c *cluster.Controller, ctx context.Context, node int32, on, force bool) error) func(*Cluster, *http.Request) (any, error) {
	return onBroker(func(ctx context.Context, c *Cluster, node int32, r *http.Request) (any, error) {
		var want struct {
			On    *bool `json:"on"`
			Force bool  `json:"force"`
		}
		if err := body(r, &want); err != nil {
			return nil, err
		}
		if want.On == nil {
			return nil, fmt.Errorf(`%w: want {"on": true} or {"on": false}`, errInput)
		}
		return struct{}{}, set(c.Controller, ctx, node, *want.On, want.Force)
	})
}

func unknownTopic(name string) error {
	return fmt.Errorf("%w: %s (see 'tidewater topic list')", cluster.ErrUnknownTopic, name)
}

func (c *Cluster) setReplicas(r *http.Request) (any, error) {
	var want struct {
		Replicas int `json:"replicas"`
	}
	if err := body(r, &want); err != nil {
		return nil, err
	}
	t := c.Controller.View().TopicByName(r.PathValue("name"))
	if t == nil {
		return nil, unknownTopic(r.PathValue("name"))
	}
	ctx, stop := context.WithTimeout(r.Context(), changeTimeout)
	defer stop()
	n, err := c.Controller.SetReplicas(ctx, t.ID, want.Replicas)
	return struct {
		Moving int `json:"moving"`
	}{n}, err
}

// resolveTable carries out what a person chose for a table that stopped.
func (c *Cluster) resolveTable(r *http.Request) (any, error) {
	var want struct {
		Choice snapshot.Resolution `json:"choice"`
	}
	ident, err := c.tableRequest(r, &want)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithTimeout(r.Context(), changeTimeout)
	defer stop()
	return struct{}{}, c.ResolveTable(ctx, ident, want.Choice)
}

// maintainTable does a maintenance job, and returns its report. A GET returns the progress of an
// optimization: it changes nothing, so it is not logged.
func (c *Cluster) maintainTable(r *http.Request) (any, error) {
	var job maintain.Job
	if r.Method != http.MethodPut {
		job.Kind = maintain.JobProgress
		if r.URL.Query().Get("kind") == string(maintain.JobRebuild) {
			job = maintain.Job{Kind: maintain.JobRebuild, DryRun: true}
		}
	}
	ident, err := c.tableRequest(r, &job)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithTimeout(r.Context(), changeTimeout)
	defer stop()
	report, err := c.MaintainTable(ctx, ident, job)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("the job on table %s did not end within %s; it may still be running, so repeat it later to see what is left: %w",
			ident, changeTimeout, err)
	}
	return report, err
}

// tableRequest reads the body of a PUT about a table, and returns the table that its path names.
func (c *Cluster) tableRequest(r *http.Request, into any) (catalog.Ident, error) {
	if r.Method == http.MethodPut {
		if err := body(r, into); err != nil {
			return catalog.Ident{}, err
		}
	}
	ident, err := catalog.ParseIdent(r.PathValue("name"))
	if err != nil {
		return ident, fmt.Errorf("%w: table %q: %w", errInput, r.PathValue("name"), err)
	}
	if c.ResolveTable == nil {
		return ident, fmt.Errorf("%w: this broker writes no tables, since it has no bucket of its own", cluster.ErrInvalidRequest)
	}
	return ident, nil
}

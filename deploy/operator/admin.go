package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	core "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const (
	// readTimeout is short, so that the next broker is asked soon. A change waits up to 20 s for
	// the controller.
	readTimeout   = 5 * time.Second
	changeTimeout = 30 * time.Second
)

// view has the fields of GET /v1/cluster that the operator uses.
type view struct {
	Cluster           string
	Incarnation       int64
	Asked, Controller int
	Brokers           []broker
	UnderReplicated   int `json:"under_replicated"`
	Lost              int `json:"lost_majority"`
	Problems          []struct {
		Broker        int
		Cause, Remedy string
	}
}

type broker struct {
	ID, Replicas int
	RPC, State   string
	Up           bool
}

// broker returns a registered broker, or nil.
func (v *view) broker(id int) *broker {
	for i := range v.Brokers {
		if v.Brokers[i].ID == id {
			return &v.Brokers[i]
		}
	}
	return nil
}

// isUp reports whether a controller answers, and hears from a broker. v may be nil.
func (v *view) isUp(id int) bool { return v != nil && v.broker(id) != nil && v.broker(id).Up }

type partition struct {
	Topic                      string
	Partition, Leader          int
	Replicas, Adding, Removing []int
}

// admin is a client of the admin API of one cluster.
type admin struct {
	release *release
	secret  map[string][]byte // the data of the administrator's Secret
	tls     *tls.Config       // nil without TLS
	http    *http.Client
	broker  int // the broker that gets the requests
}

// refusal is an error that a broker has answered.
type refusal struct {
	status  int
	Message string `json:"error"`
}

func (r *refusal) Error() string {
	// The operator has no such flag, and never forces a change.
	text, _, _ := strings.Cut(r.Message, ", or go on all the same with --force")
	return text
}

func isNotFound(err error) bool {
	var r *refusal
	return errors.As(err, &r) && r.status == http.StatusNotFound
}

func (o *operator) secret(ctx context.Context, name string, keys ...string) (*core.Secret, error) {
	s := &core.Secret{}
	if err := o.Get(ctx, client.ObjectKey{Name: name}, s); err != nil {
		return nil, fmt.Errorf("read the Secret %s, which must be in this namespace: %w", name, err)
	}
	for _, key := range keys {
		if len(s.Data[key]) == 0 {
			return nil, invalid("the Secret %s lacks the key %s: add it", name, key)
		}
	}
	return s, nil
}

// connect returns the view of the controller's leader, and a client of that broker. Other brokers
// may have an old view. The caller closes the client.
func (o *operator) connect(ctx context.Context, r *release, brokers []int) (*admin, *view, error) {
	login, err := o.secret(ctx, r.adminSecret, "admin-token")
	if err != nil {
		return nil, nil, err
	}
	a := &admin{release: r, secret: login.Data}
	if r.tls {
		certificate, err := o.secret(ctx, r.tlsSecret, "ca.crt")
		if err != nil {
			return nil, nil, err
		}
		a.tls = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: x509.NewCertPool()}
		a.tls.RootCAs.AppendCertsFromPEM(certificate.Data["ca.crt"]) // without one, each connection fails
	}
	a.http = &http.Client{Transport: &http.Transport{TLSClientConfig: a.tls.Clone()}}
	err = errors.New("no broker runs")
	for _, a.broker = range brokers {
		v := &view{}
		if err = a.do(ctx, http.MethodGet, "/v1/cluster", nil, v); err == nil && v.Controller >= 0 && v.Controller != v.Asked {
			a.broker, v = v.Controller, &view{}
			err = a.do(ctx, http.MethodGet, "/v1/cluster", nil, v)
		}
		if err == nil && v.Controller == v.Asked {
			return a, v, nil
		} else if err == nil {
			err = fmt.Errorf("broker %d reaches no controller", v.Asked)
		}
	}
	a.close()
	return nil, nil, err
}

func (a *admin) close() { a.http.CloseIdleConnections() }

func (a *admin) url(port int) string {
	scheme := "http"
	if a.tls != nil {
		scheme = "https"
	}
	return fmt.Sprintf("%s://%s:%d", scheme, a.release.host(a.broker), port)
}

// setMode turns "maintenance" or "draining" of a broker on or off.
func (a *admin) setMode(ctx context.Context, broker int, mode string, on bool) error {
	return a.do(ctx, http.MethodPut, fmt.Sprintf("/v1/brokers/%d/%s", broker, mode), map[string]bool{"on": on}, nil)
}

func (a *admin) do(ctx context.Context, method, path string, body, into any) error {
	timeout, sent := readTimeout, &bytes.Buffer{}
	if method != http.MethodGet {
		timeout = changeTimeout
	}
	if body != nil {
		if err := json.NewEncoder(sent).Encode(body); err != nil {
			return err
		}
	}
	ctx, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	request, err := http.NewRequestWithContext(ctx, method, a.url(9644)+path, sent)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(a.secret["admin-token"])))
	response, err := a.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		r := &refusal{status: response.StatusCode, Message: fmt.Sprintf("broker %d answers %s", a.broker, response.Status)}
		_ = json.NewDecoder(response.Body).Decode(r) // the status is enough if the body is not JSON
		return r
	}
	if into == nil {
		return nil
	}
	return json.NewDecoder(response.Body).Decode(into)
}

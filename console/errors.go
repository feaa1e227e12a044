package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/auditlog"
	"tidewater/console/connect"
	"tidewater/console/forms"
	"tidewater/internal/limit/memory"
	"tidewater/internal/limit/turns"
	"tidewater/internal/phrase"
)

// refusal is an error for the visitor, in whole sentences.
type refusal struct {
	status int
	text   string
}

func (r *refusal) Error() string { return r.text }

// refuse returns an error that says what is wrong and what to do, with an HTTP status.
func refuse(status int, format string, args ...any) error {
	return &refusal{status, fmt.Sprintf(format, args...)}
}

// kafkaError adds the broker's message to the error of a Kafka response. It returns nil for nil.
func kafkaError(err error, message string) error {
	if err == nil || message == "" {
		return err
	}
	return refuse(explain(err).status, "The cluster refused: %s.", message)
}

// explain turns any error into one for the visitor, of limited length.
func explain(err error) *refusal {
	r := refusalOf(err)
	return &refusal{r.status, phrase.Message(r.text)}
}

func refusalOf(err error) *refusal {
	var (
		r       *refusal
		denied  *kadm.AuthError
		code    *kerr.Error
		worker  *connect.Error
		invalid forms.InvalidError
		refused *forms.RefusedError
	)
	switch {
	case errors.As(err, &r):
		return r
	case errors.As(err, &invalid):
		return &refusal{http.StatusBadRequest, string(invalid)}
	case errors.As(err, &refused):
		return explain(kafkaError(refused.Err, refused.Message))
	case errors.As(err, &worker):
		return connectRefusal(worker)
	case errors.As(err, &denied), errors.Is(err, kerr.TopicAuthorizationFailed), errors.Is(err, kerr.GroupAuthorizationFailed),
		errors.Is(err, kerr.ClusterAuthorizationFailed), errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		return &refusal{http.StatusForbidden, fmt.Sprintf("The ACLs do not allow you this. An administrator can add one with 'tidewater acl'. (%v)", err)}
	case errors.Is(err, memory.ErrExhausted), errors.Is(err, turns.ErrOverloaded):
		return &refusal{http.StatusServiceUnavailable, "This broker has no memory left for that. Try again later, or use the command line."}
	case errors.Is(err, context.DeadlineExceeded):
		return &refusal{http.StatusGatewayTimeout,
			"The cluster did not answer in time. If you made a change, check whether it took effect. The overview shows whether brokers are down."}
	case errors.As(err, &code) && !code.Retriable:
		return &refusal{http.StatusBadRequest, fmt.Sprintf("The cluster refused: %v", err)}
	}
	return &refusal{http.StatusBadGateway, fmt.Sprintf("The request failed: %v. Try again; the overview shows whether brokers are down.", err)}
}

var errorTitles = map[int]string{
	http.StatusBadRequest:         "That did not work",
	http.StatusForbidden:          "Not allowed",
	http.StatusNotFound:           "Not found",
	http.StatusTooManyRequests:    "Too many requests",
	http.StatusServiceUnavailable: "Not ready yet",
}

// fail shows an error. For a request of htmx it sends only the text, which the page shows at its
// top.
func (v *pageRequest) fail(err error) {
	partial := v.r.Header.Get("HX-Request") != ""
	if errors.Is(err, errLoginNeeded) {
		auditlog.Deny(v.r)
		to := "/login"
		if v.r.Method == http.MethodGet && !partial && v.r.URL.Path != "/" {
			to += "?next=" + url.QueryEscape(v.r.URL.RequestURI())
		}
		_ = v.redirect(to) // cannot fail
		return
	}
	r := explain(err)
	title, known := errorTitles[r.status]
	if !known {
		title = "Something went wrong"
	}
	if partial || v.render("error", page{Title: title, Status: r.status, Data: r.text}) != nil {
		http.Error(v.w, r.text, r.status)
	}
}

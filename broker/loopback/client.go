package loopback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/loop"
)

// Client builds Kafka requests and checks their responses. It has no state, and is safe for
// concurrent use if Send is.
type Client struct {
	// Node is this broker. It gets the requests that every broker answers.
	Node int32
	// Send sends one request as the feature's user, within the feature's limits. It also decides
	// what follows from a ThrottleTime.
	Send func(ctx context.Context, node int32, req kmsg.Request) (kmsg.Response, error)
}

// Call sends a request once, in the version that it has. A negative node stands for a partition
// without a leader. An error leaves open whether the broker has carried out the request.
func Call[R kmsg.Response](ctx context.Context, c Client, node int32, req kmsg.Request) (none R, _ error) {
	if node < 0 {
		return none, CodeError(kmsg.NameForKey(req.Key()), kerr.LeaderNotAvailable.Code, nil)
	}
	resp, err := c.Send(ctx, node, req)
	if err != nil {
		return none, err
	}
	return resp.(R), nil
}

// ThrottleTime returns how long a response asks its client to wait (KIP-219), and 0 for nil. No
// connection exists that the broker could mute, so a quota holds only if the feature waits.
func ThrottleTime(resp kmsg.Response) time.Duration {
	t, ok := resp.(kmsg.ThrottleResponse)
	if !ok {
		return 0
	}
	ms, _ := t.Throttle()
	return time.Duration(ms) * time.Millisecond
}

// CreateTopic creates a topic, or only checks the request. The broker waits up to timeout.
func (c Client) CreateTopic(ctx context.Context, topic kmsg.CreateTopicsRequestTopic, timeout time.Duration,
	validateOnly bool,
) (*kmsg.CreateTopicsResponseTopic, error) {
	resp, err := Call[*kmsg.CreateTopicsResponse](ctx, c, c.Node, &kmsg.CreateTopicsRequest{Version: 7,
		Topics: []kmsg.CreateTopicsRequestTopic{topic}, TimeoutMillis: int32(timeout.Milliseconds()), ValidateOnly: validateOnly})
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 {
		return nil, ErrIncomplete
	}
	got := &resp.Topics[0]
	return got, CodeError(fmt.Sprintf("create topic %.250s", topic.Topic), got.ErrorCode, got.ErrorMessage)
}

// ErrIncomplete is the error of a response that lacks a topic or partition of its request.
var ErrIncomplete = errors.New("a broker's response does not match the request")

// Error is an error code in a response.
type Error struct {
	// Subject names what the code refers to.
	Subject string
	Code    *kerr.Error
	// Message is that of the broker, and may be empty.
	Message string
}

func (e *Error) Error() string {
	return fmt.Sprintf("%s: %s (%s)", e.Subject, cmp.Or(e.Message, e.Code.Description), e.Code.Message)
}

// Unwrap returns the code, for errors.Is.
func (e *Error) Unwrap() error { return e.Code }

// CodeError returns the *Error for a code, and nil for 0. message may be nil.
func CodeError(subject string, code int16, message *string) error {
	if code == 0 {
		return nil
	}
	return &Error{Subject: subject, Code: kerr.TypedErrorForCode(code), Message: Text(message)}
}

// Text returns a nullable string of a response, and "" for null.
func Text(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// RetryPolicy says how a feature repeats a request that has failed.
type RetryPolicy struct {
	// Retriable reports whether another attempt may succeed after an error.
	Retriable func(error) bool
	// Pause is the time between two attempts.
	Pause time.Duration
	// Timeout is when the attempts end. It interrupts none. With 0, only the context ends them.
	Timeout time.Duration
}

// Do calls attempt until it succeeds or the policy gives up, and returns its last error.
func (p RetryPolicy) Do(ctx context.Context, attempt func() error) error {
	for start := time.Now(); ; {
		err := attempt()
		expired := p.Timeout > 0 && time.Since(start) > p.Timeout
		if err == nil || expired || !p.Retriable(err) || loop.Sleep(ctx, p.Pause) != nil {
			return err
		}
	}
}

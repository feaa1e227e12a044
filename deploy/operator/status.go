package main

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"

	core "k8s.io/api/core/v1"
	conditions "k8s.io/apimachinery/pkg/api/meta"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

// messageBytesMax is just below what an event may have.
const messageBytesMax = 1000

// conditionReason is why a condition is false.
type conditionReason struct {
	reason, message string
	normal          bool // the operator is at work, and the user need not act
}

func (u *conditionReason) Error() string { return u.message }

// working describes a step that ends by itself.
func working(reason, format string, args ...any) error {
	return &conditionReason{reason, fmt.Sprintf(format, args...), true}
}

// blocked describes what the user has to change.
func blocked(reason, format string, args ...any) error {
	return &conditionReason{reason, fmt.Sprintf(format, args...), false}
}

func invalid(format string, args ...any) error { return blocked("Invalid", format, args...) }

// setCondition makes a condition true if err is nil. A change is also an event.
func setCondition[S any](ctx context.Context, o *operator, r *Resource[S], kind string, err error) {
	c := meta.Condition{Type: kind, Status: meta.ConditionTrue, Reason: kind, ObservedGeneration: r.Generation}
	why := &conditionReason{reason: "Failed", normal: err == nil}
	if err != nil {
		errors.As(err, &why)
		c.Status, c.Reason, c.Message = meta.ConditionFalse, why.reason, shorten(err.Error())
	}
	if old := conditions.FindStatusCondition(r.Status.Conditions, kind); old == nil || old.Reason != c.Reason || old.Message != c.Message {
		o.event(ctx, r, why.normal, c.Reason, c.Message)
	}
	conditions.SetStatusCondition(&r.Status.Conditions, c)
}

func (o *operator) event(ctx context.Context, r client.Object, normal bool, reason, message string) {
	kind := core.EventTypeWarning
	if normal {
		kind = core.EventTypeNormal
	}
	log.FromContext(ctx).Info("event", "resource", r.GetName(), "reason", reason, "message", message)
	o.events.Eventf(r, nil, kind, reason, "Reconcile", "%s", shorten(message))
}

// saveStatus writes the status of r if it differs from that of before.
func saveStatus[S any](ctx context.Context, o *operator, before, r *Resource[S]) error {
	if reflect.DeepEqual(before.Status, r.Status) {
		return nil
	}
	return client.IgnoreNotFound(o.Status().Patch(ctx, r, client.MergeFrom(before)))
}

func shorten(text string) string {
	if len(text) <= messageBytesMax {
		return text
	}
	return strings.ToValidUTF8(text[:messageBytesMax], "") + "…"
}

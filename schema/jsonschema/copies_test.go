package jsonschema

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func TestCallWaitsForACopyOfALargeSchema(t *testing.T) {
	v, err := NewValidator(`{"allOf":[`+strings.Repeat(`{"type":"integer"},`, 300)+`{}]}`, nil)
	if err != nil || v.inUse == nil {
		t.Fatalf("the copies have no limit: %v", err)
	}
	if err := v.Validate(t.Context(), []byte("1")); err != nil || len(v.inUse) != 0 {
		t.Fatalf("%d copies stay in use: %v", len(v.inUse), err)
	}
	for range cap(v.inUse) {
		v.inUse <- struct{}{}
	}
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if err := v.Validate(ctx, []byte("1")); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

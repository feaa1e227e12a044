package jsonschema

import (
	"context"
	"errors"
	"strings"
	"testing"

	"tidewater/internal/limit/fair"
)

func TestCallWaitsForACopyOfALargeSchema(t *testing.T) {
	v, err := NewValidator(`{"allOf":[`+strings.Repeat(`{"type":"integer"},`, 300)+`{}]}`, nil)
	if err != nil || v.inUse == nil {
		t.Fatalf("the copies have no limit: %v", err)
	}
	if err := v.Validate(t.Context(), []byte("1")); err != nil || v.inUse.Used() != 0 {
		t.Fatalf("%d copies stay in use: %v", v.inUse.Used(), err)
	}
	ctx, stop := context.WithCancel(t.Context())
	stop()
	for v.inUse.Reserve(ctx, fair.ClientOf(ctx), 1) != nil {
	}
	if err := v.Validate(fair.WithClient(t.Context(), fair.Client{User: "other"}), []byte("1")); err != nil {
		t.Errorf("another user: %v", err)
	}
	if err := v.Validate(ctx, []byte("1")); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestValidatorKeepsNoValues(t *testing.T) {
	v, err := NewValidator(`{"format":"regex"}`, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := v.Validate(t.Context(), []byte(`"a+"`)); err != nil || v.idle.Load().patterns["a+"] > 0 {
		t.Errorf("error %v, patterns %v", err, v.idle.Load().patterns)
	}
}

func TestValidatorLimitsPatternsItself(t *testing.T) {
	if _, err := NewValidator(`{"pattern":"`+strings.Repeat(`\\pL`, classesMax+1)+`"}`, nil); err == nil {
		t.Error("too many classes are accepted")
	}
	for text, want := range map[string]error{`(?i)[B-\\x{1e942}B-\\x{1e942}]`: ErrPattern, `^\\pL{1,200}$`: nil, `^a`: ErrMisfit} {
		v, err := NewValidator(`{"pattern":"`+text+`"}`, nil)
		if err == nil {
			err = v.Validate(t.Context(), []byte(`"ba"`))
		}
		if !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", text, err, want)
		}
	}
}

package console

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"tidewater/internal/limit/fair"
	"tidewater/internal/testalloc"
)

func TestFormWithManyHeadersIsRefusedEarly(t *testing.T) {
	form := produceForm{Headers: strings.Repeat("a:\n", 1<<20)}
	testalloc.Bounded(func(t *testing.T) {
		if _, err := form.record("t", 1); err == nil {
			t.Error("the form was accepted")
		}
	})(t)
}

func TestFullPoolRefusesOnlyLargeFormsAndPages(t *testing.T) {
	v := &pageRequest{memory: new(fair.Share)}
	fair.New(fair.Config{Max: 100}).Join(v.memory, fair.Client{})
	v.memory.Add(100)
	ctx, stop := context.WithCancel(t.Context())
	stop() // a request that has to wait gives up
	for size, refused := range map[int64]bool{1000: false, formBytesMax: true} {
		v.r = &http.Request{ContentLength: size}
		if formErr, pageErr := v.reserveForm(ctx), v.growMemory(size); (formErr != nil) != refused || (pageErr != nil) != refused {
			t.Errorf("%d bytes: form: %v; page: %v", size, formErr, pageErr)
		}
	}
}

package proxy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/fault"
	"tidewater/proxy/internal/limits"
	"tidewater/security/auth"
)

// watchedWriter calls before at each write, where a client that does not read would block it.
type watchedWriter struct {
	*httptest.ResponseRecorder
	before func(bytes int)
}

func (w watchedWriter) Write(p []byte) (int, error) {
	w.before(len(p))
	return w.ResponseRecorder.Write(p)
}

func TestUnreadAnswerOfStreamIsCounted(t *testing.T) {
	p := &Proxy{memory: limits.NewMemory(nil)}
	w := watchedWriter{httptest.NewRecorder(), func(bytes int) {
		if bytes > limits.FreeBytes || p.memory.Used() < 900*streamBatchMax {
			t.Fatalf("a write has %d bytes, and %d are counted", bytes, p.memory.Used())
		}
	}}
	x := &exchange{Proxy: p, w: w, kafka: &client.Client{Who: auth.Client{Principal: auth.Anonymous, Host: "192.0.2.1"}}}
	var results []any
	var want strings.Builder
	for i := range streamBatchMax {
		results = append(results, fault.New(fault.Malformed, "%d%s", i, strings.Repeat("<", 900)))
		fmt.Fprintf(&want, `{"error_code":400,"message":"%d%s"}`+"\r\n", i, strings.Repeat("\\"+"u003c", 900))
	}
	s := &stream{cluster: &cluster{exchange: x}, control: http.NewResponseController(w)}
	if !s.answer(results) || w.Body.String() != want.String() || p.memory.Used() != 0 {
		t.Errorf("the answer has %d bytes, want %d; %d are still counted", w.Body.Len(), want.Len(), p.memory.Used())
	}
}

func TestLongErrorsEndTheStepOfStream(t *testing.T) {
	p := &Proxy{memory: limits.NewMemory(nil)}
	c := &cluster{exchange: &exchange{Proxy: p, kafka: &client.Client{Who: auth.Client{Principal: auth.Anonymous, Host: "192.0.2.1"}}}}
	for text, valid := range map[string]bool{"{}": true, `{"` + strings.Repeat("x", 100) + `":1}`: false} {
		records, _ := c.readRecords(&client.Topic{}, slices.Repeat([][]byte{[]byte(text)}, streamBatchMax))
		if last := records[len(records)-1]; (len(records) == streamBatchMax) != valid || (last.Err == nil) != valid {
			t.Errorf("%s: %d records, and the last has the error %v", text, len(records), last.Err)
		}
		if valid && p.memory.Used() < streamRecordBytes*streamBatchMax {
			t.Errorf("a full step of tiny records counts %d bytes", p.memory.Used())
		}
	}
}

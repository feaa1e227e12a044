package s3

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

func TestFarStoreHasTheDocumentedDelaysAndErrors(t *testing.T) {
	const p99 = 2.326 // of the standard normal distribution
	for _, c := range []struct {
		method, target string
		medianMs       int64
	}{{"GET", "/b/k", 25}, {"HEAD", "/b/k", 25}, {"DELETE", "/b/k", 30}, {"GET", "/b?list-type=2", 50}, {"PUT", "/b/k", 60}} {
		r := httptest.NewRequest(c.method, c.target, nil)
		median, _ := farOutcome(r, 0, 9)
		if slow, _ := farOutcome(r, p99, 9); median.Milliseconds() != c.medianMs || slow/median != 4 {
			t.Errorf("%s %s: the median is %s, and the p99 %s", c.method, c.target, median, slow)
		}
	}
	hangs, errors := 0, 0
	for lot := range 2000 {
		if delay, throttled := farOutcome(httptest.NewRequest(http.MethodGet, "/b/k", nil), 0, lot); throttled {
			errors++
		} else if delay > 5*time.Second {
			hangs++
		}
	}
	if hangs != 1 || errors != 2 {
		t.Errorf("%d of 2,000 requests hang, and %d fail", hangs, errors)
	}
}

func TestFarStoreLimitsTheRateOfABody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var w io.Writer = &farResponse{ResponseWriter: httptest.NewRecorder()}
		if _, err := w.Write(make([]byte, 9e6)); err != nil || time.Since(began) != 100*time.Millisecond {
			t.Errorf("9 MB took %s: %v", time.Since(began), err)
		}
	})
}

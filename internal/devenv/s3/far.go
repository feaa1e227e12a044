package s3

import (
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"time"
)

// The far store is a model of S3 Standard in the same region, and not a measurement of it.
const (
	// The median delays before a request is served.
	farRead, farDelete, farList, farWrite = 25 * time.Millisecond, 30 * time.Millisecond, 50 * time.Millisecond, 60 * time.Millisecond
	// farSigma spreads the delays log-normally, so that their p99 is four times the median.
	farSigma = 0.6
	// farBytesPerSecond limits the body of one request or response.
	farBytesPerSecond = 90e6
	// Of farFaultsAmong requests, one hangs for farHang, and two get "503 SlowDown".
	farFaultsAmong, farHang = 2000, 5 * time.Second
	// farSleepMin is the shortest pause in a body. Shorter sleeps would end too late.
	farSleepMin = 5 * time.Millisecond
)

// Far gives a store the delays and errors of one in a cloud. A delayed request is served even if
// its client has left, so a write can take effect after its sender gave it up.
func Far(store http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		delay, throttled := farOutcome(r, rand.NormFloat64(), rand.IntN(farFaultsAmong))
		time.Sleep(delay)
		if throttled {
			_, _ = io.Copy(io.Discard, r.Body) // the request fails either way
			writeFault(w, r, &fault{http.StatusServiceUnavailable, "SlowDown", "Please reduce your request rate."})
			return
		}
		slowed := *r
		slowed.Body = &farBody{ReadCloser: r.Body}
		store.ServeHTTP(&farResponse{ResponseWriter: w}, &slowed)
	})
}

// farOutcome returns what happens to a request. normal is a sample of the standard normal
// distribution, and lot a number below farFaultsAmong.
func farOutcome(r *http.Request, normal float64, lot int) (delay time.Duration, throttled bool) {
	median := farWrite
	switch query := r.URL.Query(); {
	case query.Has("list-type"):
		median = farList
	case r.Method == http.MethodDelete || query.Has("delete"):
		median = farDelete
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		median = farRead
	}
	delay = time.Duration(float64(median) * math.Exp(farSigma*normal))
	if lot == 0 {
		delay += farHang
	}
	return delay, lot == 1 || lot == 2
}

// bandwidth holds one body to farBytesPerSecond.
type bandwidth struct{ due time.Time }

// wait returns when n more bytes may have passed.
func (b *bandwidth) wait(n int) {
	if b.due.IsZero() {
		b.due = time.Now()
	}
	b.due = b.due.Add(time.Duration(float64(n) / farBytesPerSecond * float64(time.Second)))
	if pause := time.Until(b.due); pause > farSleepMin {
		time.Sleep(pause)
	}
}

type farBody struct {
	io.ReadCloser
	bandwidth
}

// Read implements io.Reader.
func (b *farBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.wait(n)
	return n, err
}

type farResponse struct {
	http.ResponseWriter
	bandwidth
}

// Write implements io.Writer.
func (w *farResponse) Write(p []byte) (int, error) {
	w.wait(len(p))
	return w.ResponseWriter.Write(p)
}

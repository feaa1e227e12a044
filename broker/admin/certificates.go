package admin

import (
	"fmt"
	"log/slog"
	"time"

	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
	"tidewater/security/certfile"
)

// certificateWarning is how long before its end a certificate is a problem: enough for an authority
// that is slow.
const certificateWarning = 30 * 24 * time.Hour

// Certificate is a certificate that this broker shows to others.
type Certificate struct {
	Option string // of the configuration
	Who    string // cannot connect when it has ended
	Files  *certfile.Files
}

// Certificates are all of them.
type Certificates []Certificate

// problem is what is wrong with a certificate at a time, nil for nothing.
func (c *Certificate) problem(now time.Time) *problem.Problem {
	end := c.Files.End()
	left := end.Sub(now)
	fault := c.Files.Fault()
	if left > certificateWarning && fault == nil {
		return nil
	}
	when := fmt.Sprintf("expires on %s, in %d days", end.UTC().Format(time.DateOnly), int(left.Hours())/24)
	if left <= 0 {
		when = "expired on " + end.UTC().Format(time.DateOnly)
	}
	p := &problem.Problem{Cause: fmt.Sprintf("the certificate in %s (%s), or one that signed it, %s; then %s cannot connect",
		c.Option, c.Files.Cert, when, c.Who),
		Remedy: "replace the files with a renewed certificate and its key; the broker reads them without a restart. " +
			"'tidewater cert' renews those that it created"}
	if fault != nil {
		p.Cause = fmt.Sprintf("the changed files of %s cannot be used, so the broker keeps the old certificate, which %s: %v", c.Option, when, fault)
		p.Remedy = "put a certificate and the key that belongs to it into the files that the options name"
	}
	return p
}

// Problems returns the certificates that end soon, or whose changed files cannot be used.
func (cs Certificates) Problems(now time.Time) []problem.Problem {
	var all []problem.Problem
	for i := range cs {
		if p := cs[i].problem(now); p != nil {
			all = append(all, *p)
		}
	}
	return all
}

// Metrics tell when each certificate ends.
func (cs Certificates) Metrics() metrics.Family {
	return metrics.Gauges("certificate_expiry_timestamp_seconds",
		"When the certificate of this option, or one that signed it, expires, in seconds since 1970.", []string{"option"}, func() []metrics.Sample {
			out := make([]metrics.Sample, len(cs))
			for i, c := range cs {
				out[i] = metrics.Of(float64(c.Files.End().Unix()), c.Option)
			}
			return out
		})
}

// CertificateSetting names the files of a Certificate. Keys lists their options, for errors.
type CertificateSetting struct {
	Option, Keys, Who string
	Cert, Key, CA     string
}

// WatchCertificates reads the certificates that are set, to know when they end. Their listeners
// read them on their own, and log what is wrong with the files.
func WatchCertificates(settings []CertificateSetting) (all Certificates, _ error) {
	for _, s := range settings {
		if s.Cert == "" {
			continue
		}
		files, err := certfile.Open(certfile.Config{Cert: s.Cert, Key: s.Key, CA: s.CA, Options: s.Keys, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			return nil, err
		}
		all = append(all, Certificate{Option: s.Option, Who: s.Who, Files: files})
	}
	return all, nil
}

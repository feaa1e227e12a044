// Package bundle makes the archive of 'tidewater debug bundle' (docs/operations/debug-bundle.md):
// the state, settings, recent log, metrics and profiles of brokers, without secrets.
//
//	broker    log lines ─► Log ─► Source ─► /debug/log, /debug/settings    removes the secrets that it has
//	command   admin addresses ─► Collector ─► zip file                     removes what looks like a secret
//
// Brokers do not log secrets on purpose. The removal is for accidents, such as a URL with a
// signature in a library's error. Only a broker has the values of its secrets, so it removes them
// before they leave the process. Profiles have only function names and counts.
//
// The package starts no goroutine. A Log does not survive its process.
package bundle

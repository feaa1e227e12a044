// Package vend gives an engine access to one folder of a bucket, for a short time. The catalog
// decides who gets which Grant; this package turns a Grant into something that the store accepts.
//
//	Sessions   engine ◂ keys that expire ◂ catalog ◂ STS AssumeRole with a policy for the folder
//	           (on Google Cloud Storage: a downscoped token; on Azure: a SAS that only reads)
//	Signer     engine ▸ each request ▸ catalog, which checks and signs it ▸ engine ▸ store
//
// Both keep the same rules:
//
//   - No object outside the folder can be read, listed, copied, written or deleted.
//   - Without Grant.Write, nothing can be changed.
//   - No object whose key ends in ".metadata.json" can be written or deleted. Only the catalog
//     writes those.
//
// Sessions rely on the store's policies, and Signer on its check of signatures. Both attack the
// store before they let an engine write (probe.go).
//
// Users share the calls of STS and the cache fairly (user_sessions.go).
//
// There are no goroutines. Nothing is stored: sessions are cached in memory, and a new process
// requests new ones. No lock is held over a request.
package vend

package tables

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"tidewater/broker/auditlog"
	"tidewater/catalog/server"
	"tidewater/catalog/vend"
	"tidewater/internal/clientnet"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
)

// credentialVending is how a catalog gives engines access to the files of single tables.
type credentialVending struct {
	// sessions and signer are nil if catalog-credentials omits them, or if fault says why not.
	sessions *vend.Sessions
	signer   *vend.Signer
	fault    error
}

// delegate applies catalog-credentials to the configuration of a catalog.
func delegate(cfg *server.Config, p *Warehouse) (v credentialVending) {
	e, bucket, warehouse := &p.Engines, p.Bucket, strings.Trim(cfg.Prefix, "/")
	bucket.AccessKey, bucket.SecretKey = e.BrokerAccessKey, e.BrokerSecretKey
	if slices.Contains(e.Settings.CatalogCredentials, credentialsSTS) {
		v.sessions, v.fault = vend.NewSessions(vend.SessionsConfig{
			Bucket: bucket, Warehouse: warehouse, Role: e.Role, Endpoint: e.STSEndpoint, Life: e.Settings.CatalogSessionLife,
			TrustWriters: e.Settings.CatalogSTSTrustWriters, Now: time.Now,
			Flawed: func(flaw string) { cfg.Log.Warn("engines get only keys for reading", "cause", "the store "+flaw) },
		})
	}
	signing := vend.SignerConfig{Bucket: bucket, Warehouse: warehouse, Endpoint: e.Endpoint, Now: time.Now}
	if v.fault == nil && slices.Contains(e.Settings.CatalogCredentials, credentialsSign) {
		v.signer, v.fault = vend.NewSigner(signing)
	} else {
		cfg.AdminSigner, _ = vend.NewSigner(signing) // nil for stores other than S3
	}
	cfg.Sessions, cfg.Signer = v.sessions, v.signer
	return v
}

// auditAccess returns server.Config.Delegated for an audit log.
func auditAccess(log *auditlog.Log) func(*http.Request, server.DelegationEvent) error {
	return func(r *http.Request, d server.DelegationEvent) error {
		a := auditlog.Access{Actor: auditlog.Actor{Principal: d.User, Address: clientnet.Addr(r.RemoteAddr), Interface: auditlog.Catalog},
			Table: d.Table.String(), Folder: d.Folder, Method: d.Method, Write: d.Write, Operator: d.Administrator}
		if d.Refused {
			log.AccessDenied(a)
			return nil
		}
		return log.RecordAccess(r.Context(), a)
	}
}

// status returns the zero value for a way that is off.
func (v credentialVending) status() (sessions, signatures vend.Status) {
	if v.sessions != nil {
		sessions = v.sessions.Status()
	}
	if v.signer != nil {
		signatures = v.signer.Status()
	}
	return sessions, signatures
}

// vendingMetrics count from the broker's start, or from the last bucket move.
func vendingMetrics(tables func() *Tables) metrics.Collector {
	samples := func(s vend.Status) []metrics.Sample {
		return []metrics.Sample{metrics.Of(float64(s.Granted), "granted"), metrics.Of(float64(s.Refused), "refused"), metrics.Of(float64(s.Failed), "failed")}
	}
	return metrics.Collector{
		metrics.Counters("catalog_sessions_total", "New sessions for engines, with catalog-credentials=sts. refused: a user has requested too many, "+
			"or no policy can name the folder. failed: STS or the store has failed.", "outcome", func() []metrics.Sample {
			sessions, _ := tables().opened.Load().vending.status()
			return samples(sessions)
		}),
		metrics.Counters("catalog_signatures_total", "Requests of a table's readers and writers for a signature, with catalog-credentials=sign. "+
			"refused: a rule forbids it. failed: the store or the broker's keys have failed.", "outcome", func() []metrics.Sample {
			_, signatures := tables().opened.Load().vending.status()
			return samples(signatures)
		}),
	}
}

// stsRemedies say what to check if there are no sessions, by the scheme of the bucket.
var stsRemedies = map[string]string{
	"": "check that STS answers, and check catalog-role-arn, the role's trust policy, catalog-sts-endpoint and catalog-session-life. " +
		"On MinIO, the broker's key must be that of a user. If the store has no STS, set catalog-credentials to sign",
	objstore.SchemeGCS: "check the broker's service account, and that the bucket has uniform bucket-level access",
	objstore.SchemeAzure: "give the broker an identity of Microsoft Entra ID that may read the container, " +
		"and has the role Storage Blob Delegator on the account",
}

// vendingProblems returns why engines get no access to tables, or cannot write.
func vendingProblems(p *openedWarehouse) (out []problem.Problem) {
	const ends = ". This problem ends with the next success, or 10 minutes after the last failure"
	add := func(holds bool, remedy, cause string, args ...any) {
		if holds {
			out = append(out, problem.Problem{Cause: fmt.Sprintf(cause, args...), Remedy: remedy})
		}
	}
	sessions, signatures := p.vending.status()
	add(p.vending.fault != nil, "change catalog-credentials and restart the broker; until then, give engines credentials of their own",
		"catalog-credentials does not work with this bucket: %v", p.vending.fault)
	add(sessions.Failure != nil, stsRemedies[p.Bucket.Scheme]+ends, "engines get no new keys for tables: %v", sessions.Failure)
	add(signatures.Failure != nil, "check that the store answers, and the broker's keys for it"+ends, "engines get no signatures: %v", signatures.Failure)
	add(sessions.Flaw != "", "if engines must write, correct that, or give them keys of their own. This problem ends 20 minutes after the last load "+
		"by a user who may write", "engines get only keys for reading, because the store %s", sessions.Flaw)
	add(signatures.Flaw != "", "use catalog-credentials=sts, or give engines that write keys of their own. This problem ends 20 minutes after the last write",
		"the catalog signs no writes, because the store %s", signatures.Flaw)
	return out
}

// Problems returns why engines get no access to tables.
func (r *ReadOnly) Problems() []problem.Problem { return vendingProblems(r.t.opened.Load()) }

// VendsKeys reports whether engines get keys for single tables.
func (t *Tables) VendsKeys() bool { return t.warehouse().vending.sessions != nil }

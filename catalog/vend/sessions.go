package vend

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/sync/singleflight"

	"tidewater/catalog"
	"tidewater/internal/limit/fair"
	"tidewater/internal/objstore"
)

const (
	// LifeMin and LifeMax are the limits of STS for the life of a session.
	LifeMin, LifeMax = 15 * time.Minute, 12 * time.Hour
	// callsMax limits the calls of STS that run at a time.
	callsMax = 16
	// renewWait is how long a request waits for STS if its last session has more than ampleLife left.
	renewWait, ampleLife = 2 * time.Second, 5 * time.Minute
	// usableLife is the least life of an older session that is returned.
	usableLife = time.Minute
	// policyBytesMax is the limit of AWS and MinIO for the policy of a session.
	policyBytesMax = 2048
)

// SessionsConfig configures Sessions.
type SessionsConfig struct {
	// Bucket has the keys that call STS. Without any, those of the process do.
	Bucket objstore.Config
	// Warehouse is the key of the folder with all tables. Empty is "warehouse".
	Warehouse string
	// Role is the ARN of the role to assume. MinIO needs none.
	Role string
	// Endpoint is the URL of STS. Empty is that of the bucket's region in AWS, or of the store itself.
	Endpoint string
	// Life is how long a session is valid, from LifeMin to LifeMax.
	Life time.Duration
	// TrustWriters gives sessions for writing also if the store does not keep them in their folder.
	TrustWriters bool
	Now          func() time.Time
	// Flawed is called each time that such a store is found. flaw continues the words "the store".
	Flawed func(flaw string)
}

// Session has the keys for a grant.
type Session struct {
	// Properties are the keys, under their names in Iceberg's libraries. Do not change them.
	Properties map[string]string
	// RenewalProperty is the name of the property for the endpoint at which engines renew the keys.
	RenewalProperty string
	Expires         time.Time
	// Write says whether the keys can write. That may be less than the grant allows.
	Write bool

	renewAt time.Time
}

// Sessions requests sessions from STS, and caches them. It is safe for concurrent use.
type Sessions struct {
	cfg    SessionsConfig
	bucket bucket
	// issue is assume, downscope or signFolder.
	issue    func(ctx context.Context, user, prefix string, write bool) (Session, error)
	shares   *userSessions
	shared   singleflight.Group
	calls    *fair.Limit
	probe    *probe
	outcomes outcomes
}

// NewSessions returns Sessions for a bucket in S3, Google Cloud Storage or Azure. It makes no
// request.
func NewSessions(cfg SessionsConfig) (*Sessions, error) {
	b, err := openBucket(cfg.Bucket)
	if err != nil {
		return nil, err
	}
	s := &Sessions{cfg: cfg, bucket: b, shares: newUserSessions(), calls: fair.New(fair.Config{Max: callsMax}), probe: newProbe(b, cfg.Warehouse, cfg.Now)}
	switch b.Scheme {
	case objstore.SchemeGCS:
		s.issue = s.downscope
	case objstore.SchemeAzure:
		tokens, err := objstore.OpenFolderTokens(b.Config, b.client)
		if err != nil {
			return nil, err
		}
		s.issue = azure{s, tokens}.signFolder
	default:
		s.issue = s.assume
	}
	return s, nil
}

// Status returns how the calls of STS have ended.
func (s *Sessions) Status() Status { return s.outcomes.status(s.probe) }

// For returns a session of a user for a grant, with at least half of its life left. If STS fails,
// it returns an older one that is still valid. The error wraps catalog.ErrUnavailable if there is
// none, catalog.ErrDenied if no session can name the folder, or ErrTooMany.
//
// The session can only read if no session for writing is safe (mayWrite).
func (s *Sessions) For(ctx context.Context, who fair.Client, g Grant) (Session, error) {
	prefix, err := s.bucket.prefixOf(g)
	if err == nil && !s.fits(prefix, false) {
		err = fmt.Errorf("%w: the folder %.300s is too long for a policy", catalog.ErrDenied, g.Folder)
	}
	if err == nil && g.Write {
		g.Write, err = s.mayWrite(ctx, prefix)
	}
	if err != nil {
		s.outcomes.count(s.cfg.Now(), err)
		return Session{}, err
	}
	// Users share no session, so that the store's own log says who did what.
	if old := s.shares.get(who.User, g); s.cfg.Now().Before(old.renewAt) {
		return old, nil
	}
	session, err, _ := s.shared.Do(fmt.Sprintf("%q %q %t", who.User, prefix, g.Write), func() (any, error) {
		// Other requests wait for this call, so it does not end with the request that began it.
		return s.renew(context.WithoutCancel(ctx), who, g, prefix)
	})
	return session.(Session), err
}

// renew replaces the session of a user. If STS fails, it keeps the old one as long as it can.
func (s *Sessions) renew(ctx context.Context, who fair.Client, g Grant, prefix string) (Session, error) {
	old, wait := s.shares.get(who.User, g), requestTimeout
	if old.Expires.Sub(s.cfg.Now()) > ampleLife {
		wait = renewWait
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	session, err := s.call(ctx, who, prefix, g.Write)
	now := s.cfg.Now()
	s.outcomes.count(now, err)
	switch spare := old.Expires.Sub(now.Add(usableLife)); {
	case err == nil:
		session.Write, session.renewAt = g.Write, now.Add(session.Expires.Sub(now)/2)
	case spare > 0:
		// Without a pause, each load would wait for an STS that hangs.
		session, session.renewAt = old, now.Add(min(retryPause, spare))
	default:
		return Session{}, err
	}
	s.shares.put(who.User, g, session)
	return session, nil
}

// call requests a new session, within the user's share of the calls.
func (s *Sessions) call(ctx context.Context, who fair.Client, prefix string, write bool) (Session, error) {
	if err := s.shares.admitCall(who.User, s.cfg.Now()); err != nil {
		return Session{}, err
	}
	var turn fair.Share
	s.calls.Join(&turn, who)
	defer turn.Leave()
	if n, _ := turn.Take(ctx, 1, 1); n == 0 {
		return Session{}, fmt.Errorf("%w: too many requests wait for STS, which is slow or does not answer", catalog.ErrUnavailable)
	}
	return s.issue(ctx, who.User, prefix, write)
}

// fits reports whether STS accepts the size of a folder's policy.
func (s *Sessions) fits(prefix string, write bool) bool {
	return s.bucket.Scheme != "" || len(s.policy(prefix, write)) <= policyBytesMax
}

// mayWrite reports whether a session for writing in a folder is possible, and safe in this store.
func (s *Sessions) mayWrite(ctx context.Context, prefix string) (bool, error) {
	if s.bucket.Scheme == objstore.SchemeAzure || !s.fits(prefix, true) {
		return false, nil
	}
	if s.cfg.TrustWriters || s.bucket.atAWS() || s.bucket.Scheme == objstore.SchemeGCS {
		return true, nil
	}
	flaw, err := s.probe.flaw(ctx, func(ctx context.Context, base string) (string, error) {
		flaw, err := s.unpackOutside(ctx, base)
		if flaw != "" {
			s.cfg.Flawed(flaw)
		}
		return flaw, err
	})
	return flaw == "" && err == nil, err
}

// notInSessionNames matches the characters that STS refuses in the name of a session.
var notInSessionNames = regexp.MustCompile(`[^\w+=,.@-]`)

// assume returns a session for S3.
func (s *Sessions) assume(ctx context.Context, user, prefix string, write bool) (Session, error) {
	keys, err := s.assumeRole(ctx, user, s.policy(prefix, write))
	if err != nil {
		return Session{}, err
	}
	return Session{Expires: keys.Expiration, RenewalProperty: "client.refresh-credentials-endpoint", Properties: map[string]string{
		"s3.access-key-id": keys.AccessKeyID, "s3.secret-access-key": keys.SecretAccessKey, "s3.session-token": keys.SessionToken,
		"s3.session-token-expires-at-ms": strconv.FormatInt(keys.Expiration.UnixMilli(), 10),
	}}, nil
}

func (s *Sessions) assumeRole(ctx context.Context, user, policy string) (credentials.Value, error) {
	own, err := s.bucket.ownKeys(ctx)
	if err != nil {
		return credentials.Value{}, err
	}
	sts := credentials.STSAssumeRole{Client: s.bucket.client, STSEndpoint: s.bucket.stsEndpoint(s.cfg.Endpoint), Options: credentials.STSAssumeRoleOptions{
		AccessKey: own.AccessKeyID, SecretKey: own.SecretAccessKey, SessionToken: own.SessionToken, Location: s.bucket.Region,
		RoleARN: s.cfg.Role, RoleSessionName: fmt.Sprintf("%.64s", "tidewater-"+notInSessionNames.ReplaceAllString(user, "-")),
		Policy: policy, DurationSeconds: int(s.cfg.Life.Seconds()),
	}}
	keys, err := sts.RetrieveWithCredContext(&credentials.CredContext{Client: s.bucket.client, Context: ctx})
	if err == nil && (keys.SessionToken == "" || !keys.Expiration.After(s.cfg.Now())) {
		err = fmt.Errorf("its answer has no token, or one that expires at %s", keys.Expiration)
	}
	if err != nil {
		// If AWS refuses a signature, it quotes the request with the broker's own token.
		cause := err.Error()
		if own.SessionToken != "" {
			cause = strings.ReplaceAll(cause, own.SessionToken, "[hidden]")
		}
		return credentials.Value{}, fmt.Errorf("%w: STS at %s returned no session: %.500s", catalog.ErrUnavailable, sts.STSEndpoint, cause)
	}
	return keys, nil
}

// statement is a part of a policy, in the grammar of AWS IAM.
type statement struct {
	Effect    string
	Action    []string
	Resource  []string                     `json:",omitempty"`
	Condition map[string]map[string]string `json:",omitempty"`
}

// policy returns the policy of a session. The session may do what both it and the role allow.
func (s *Sessions) policy(prefix string, write bool) string {
	partition := "aws" // China and GovCloud have others
	if parts := strings.Split(s.cfg.Role, ":"); len(parts) > 1 && s.bucket.atAWS() {
		partition = cmp.Or(parts[1], partition)
	}
	bucket := "arn:" + partition + ":s3:::" + s.bucket.Bucket
	folder := bucket + "/" + prefix
	like := func(key, pattern string) map[string]map[string]string {
		return map[string]map[string]string{"StringLike": {key: pattern}}
	}
	onObjects, onKeys := []string{"s3:GetObject"}, []string{"kms:Decrypt"}
	// With StringLike alone, MinIO lists any prefix if the request has ours as a second one.
	inFolder := like("s3:prefix", prefix+"*")
	inFolder["ForAllValues:StringLike"] = inFolder["StringLike"]
	all := []statement{{"Allow", []string{"s3:ListBucket"}, []string{bucket}, inFolder}}
	if write {
		changes := []string{"s3:PutObject", "s3:DeleteObject"}
		onObjects = append(append(onObjects, changes...), "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts")
		onKeys = append(onKeys, "kms:GenerateDataKey")
		// A policy is short, so a denial names the folder only where it must.
		protected := []string{bucket + "/*" + metadataMark + "*"}
		// If a request deletes several objects, MinIO checks their keys first and then resolves "..".
		// It also deletes whole folders (metadataFolders), and finds other spellings of such a name only
		// if the policy has it without a wildcard. AWS needs none of these names.
		if !s.bucket.atAWS() {
			protected = append(protected, bucket+"/*/../*", folder, folder+"metadata", bucket+"/*/metadata/")
		}
		all = append(all, statement{"Deny", changes, protected, nil})
	}
	all = append(all, statement{"Allow", onObjects, []string{folder + "*"}, nil})
	// The bucket may encrypt with KMS by default. The condition lets only S3 use the keys.
	if s.bucket.atAWS() {
		all = append(all, statement{"Allow", onKeys, []string{"*"}, like("kms:ViaService", "s3.*")})
	} else {
		// Unless a policy denies it, MinIO lets any session create a service account. That account has
		// all rights of the broker's key, and never expires. AWS knows no such actions.
		all = append(all, statement{"Deny", []string{"admin:*"}, nil, nil})
	}
	text, _ := json.Marshal(map[string]any{"Version": "2012-10-17", "Statement": all}) // strings always have a JSON form
	return string(text)
}

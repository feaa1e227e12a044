package access

import (
	"crypto/sha256"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"tidewater/broker/cluster"
	"tidewater/security/auth"
)

// Source is what a read replica takes over of its source's logins and ACLs. A replica must
// not be an open door to records that its source protects:
//
//	the source requires a login, the replica does not    the replica refuses to serve
//	the replica has no metadata-key-file                 its own users can log in, with its own ACLs
//	the replica has the source's metadata-key-file       the source's users and ACLs count, too
type Source struct {
	Keys *Keys
	Open bool // the replica lets in clients without a login
	Log  *slog.Logger
	// view is the source's newest metadata with its users, and acls its ACLs; nil before and
	// without keys.
	view   atomic.Pointer[cluster.View]
	acls   atomic.Pointer[auth.Rules]
	locked string // users who were reported last

	mu          sync.Mutex
	own, source *auth.Rules // of which both was made
	both        *auth.Rules
}

// ErrOpenReplica: the replica would serve protected records to everybody.
var ErrOpenReplica = errors.New("the source cluster requires a login, and this read replica does not: " +
	"set kafka-security to SASL_SSL, and sasl-users-file to a file with the replica's users")

// Follow takes over the users and ACLs of the source's newest metadata. It fails with
// ErrOpenReplica if the replica must not serve.
func (s *Source) Follow(v *cluster.View) error {
	if v.RequiresLogin() && s.Open {
		return ErrOpenReplica
	}
	ring := s.Keys.Ring()
	if ring == nil {
		return nil
	}
	opened, locked, err := v.Unseal(ring)
	if names := strings.Join(locked, ", "); names != s.locked {
		if s.locked = names; names != "" {
			s.Log.Warn("these users of the source cannot log in here, because the bucket does not have their passwords under a key of metadata-key-file",
				"users", names, "error", err)
		}
	}
	s.view.Store(opened)
	// Clients' permissions are cached for as long as the rules are the same.
	if old := s.acls.Load(); old == nil || !slices.Equal(old.All(), opened.Rules().All()) {
		s.acls.Store(opened.Rules())
	}
	return nil
}

// Credential finds what is kept of a password of the source's users.
func (s *Source) Credential(user string, m auth.Mechanism) (auth.Credential, bool) {
	if s == nil || s.view.Load() == nil {
		return auth.Credential{}, false
	}
	return s.view.Load().Credential(user, m)
}

// passwordHash returns bytes that change with the password of a user of the source, and nil if
// there is no such user.
func (s *Source) passwordHash(user string) (hash []byte) {
	for _, m := range []auth.Mechanism{auth.ScramSHA256, auth.ScramSHA512} {
		if c, ok := s.Credential(user, m); ok {
			sum := sha256.Sum256(append(hash, c.StoredKey...))
			hash = sum[:]
		}
	}
	return hash
}

// Rules are the replica's own ACLs together with the source's. It returns the same Rules until an
// ACL changes.
func (s *Source) Rules(own *auth.Rules) *auth.Rules {
	if s == nil || s.acls.Load() == nil {
		return own
	}
	source := s.acls.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.both == nil || s.own != own || s.source != source {
		s.own, s.source, s.both = own, source, auth.NewRules(slices.Concat(own.All(), source.All()))
	}
	return s.both
}

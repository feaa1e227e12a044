package access

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/loop"
	"tidewater/internal/observe/loglimit"
	"tidewater/security/auth"
)

// Users knows the passwords of those who can log in. It searches three places, in this order:
//
//  1. File, from which the first administrator comes. With it, nobody can be locked out.
//  2. The cluster's users, which the controller keeps.
//  3. The users of a read replica's source.
type Users struct {
	File string // sasl-users-file; empty: there is none
	View func() *cluster.View
	// Source is nil except on a read replica.
	Source  *Source
	SaltKey func() []byte // see auth.Logins
	Log     *loglimit.Lines

	mu   sync.Mutex
	made map[string]fileCredential // by user and mechanism

	lastRead map[string]string // the users of the file; only Revoked uses it
}

// fileCredential is what was made of a password of the file.
type fileCredential struct {
	password string
	auth.Credential
}

// usersFileBytesMax bounds the file; it is for administrators.
const usersFileBytesMax = 64 << 10

// ReadUsers reads a file of NAME:PASSWORD, a user a line; empty lines and those
// that begin with # are passed over.
func ReadUsers(path string) (map[string]string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if len(text) > usersFileBytesMax {
		return nil, fmt.Errorf("%s is too large (%d bytes, the limit is %d): create users with 'tidewater user set' instead",
			path, len(text), usersFileBytesMax)
	}
	passwords := map[string]string{}
	for i, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSuffix(line, "\r")
		if strings.TrimSpace(line) == "" || strings.HasPrefix(line, "#") {
			continue
		}
		name, password, ok := strings.Cut(line, ":")
		if !ok || name == "" || password == "" {
			return nil, fmt.Errorf("%s: line %d: want NAME:PASSWORD", path, i+1)
		}
		passwords[name] = password
	}
	return passwords, nil
}

// Credential finds what is known of a user's password. The file is read at each
// login, so that a change holds at once.
func (u *Users) Credential(user string, m auth.Mechanism) (auth.Credential, bool) {
	if password, ok := u.inFile(user); ok {
		return u.ofFile(user, m, password)
	}
	if c, ok := u.View().Credential(user, m); ok {
		return c, true
	}
	return u.Source.Credential(user, m)
}

// inFile returns the password that a user has in the file.
func (u *Users) inFile(user string) (password string, ok bool) {
	if u.File == "" {
		return "", false
	}
	passwords, err := ReadUsers(u.File)
	if err != nil {
		u.Log.Error(netip.Addr{}, "cannot read sasl-users-file; its users cannot log in", "key", "sasl-users-file", "error", err)
	}
	password, ok = passwords[user]
	return password, ok
}

// namesInFile implements auth.Logins.FileUsers.
func (u *Users) namesInFile() []string {
	passwords, _ := ReadUsers(u.File) // a file that cannot be read has no users; inFile logs that
	return slices.Collect(maps.Keys(passwords))
}

// Stamp returns bytes that change when the user's password does, and false if there is no such
// user. They are the same on all brokers, for a user of the file if it has the same password there.
// They are as secret as the password.
func (u *Users) Stamp(user string) ([]byte, bool) {
	if password, ok := u.inFile(user); ok {
		return []byte("file " + password), true
	}
	return u.storedStamp(user)
}

// storedStamp is Stamp without the file.
func (u *Users) storedStamp(user string) ([]byte, bool) {
	stamp, found := []byte("cluster "), false
	for _, m := range []auth.Mechanism{auth.ScramSHA256, auth.ScramSHA512} {
		c, ok := u.View().Credential(user, m)
		if !ok {
			c, ok = u.Source.Credential(user, m)
		}
		if ok {
			stamp, found = append(append(stamp, m...), c.StoredKey...), true // the salt is in StoredKey
		}
	}
	return stamp, found
}

// sourcePassword implements auth.Logins.SourcePassword.
func (u *Users) sourcePassword(user string) []byte {
	hash := u.Source.passwordHash(user)
	if hash == nil {
		return nil
	}
	// The source's password does not count if the replica has its own for each of its mechanisms.
	if _, own := u.inFile(user); own {
		return nil
	}
	for _, m := range []auth.Mechanism{auth.ScramSHA256, auth.ScramSHA512} {
		_, own := u.View().Credential(user, m)
		if _, theirs := u.Source.Credential(user, m); theirs && !own {
			return hash
		}
	}
	return nil
}

// unlessStale returns a token, or nil if the source no longer has the password that created it.
func (u *Users) unlessStale(t *auth.Delegation) *auth.Delegation {
	if t == nil || t.SourcePassword != nil && !bytes.Equal(t.SourcePassword, u.Source.passwordHash(t.Requester.User())) {
		return nil
	}
	return t
}

// Watch calls closeRevoked with the result of Revoked each second, until ctx ends. It polls because
// no view announces a change of the file.
func (u *Users) Watch(ctx context.Context, closeRevoked func(func(*auth.Login) bool)) error {
	return loop.Every(ctx, time.Second, func() { closeRevoked(u.Revoked()) })
}

// Revoked returns a function that reports whether the user or the delegation token of a login is
// gone. That function has the users of the file at this moment. Revoked has one caller at a time.
func (u *Users) Revoked() func(*auth.Login) bool {
	// A typing error in the file, or a lack of file descriptors, deletes no user.
	if read, err := ReadUsers(u.File); err == nil || errors.Is(err, os.ErrNotExist) {
		u.lastRead = read
	}
	inFile := u.lastRead
	gone := func(p auth.Principal) bool {
		_, stored := u.storedStamp(p.User())
		return !stored && inFile[p.User()] == ""
	}
	return func(l *auth.Login) bool {
		if !l.ByToken {
			return l.ByPassword && gone(l.Principal)
		}
		t := u.unlessStale(u.View().Delegation(l.TokenID))
		return t == nil || t.ByPassword && gone(t.Requester)
	}
}

// ofFile makes a credential of a password, and keeps it.
func (u *Users) ofFile(user string, m auth.Mechanism, password string) (auth.Credential, bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	key, salt := string(m)+" "+user, auth.SaltOf(u.SaltKey(), user, m)
	if c := u.made[key]; c.password == password && bytes.Equal(c.Salt, salt) {
		return c.Credential, true
	}
	// As for users that do not exist: nobody can tell them apart.
	c, err := auth.NewCredential(m, password, auth.IterationsDefault, bytes.NewReader(salt))
	if err != nil {
		u.Log.Error(netip.Addr{}, "cannot use a password from sasl-users-file; this user cannot log in", "user", user, "error", err)
		return auth.Credential{}, false
	}
	if u.made == nil {
		u.made = map[string]fileCredential{}
	}
	u.made[key] = fileCredential{password, c}
	return c, true
}

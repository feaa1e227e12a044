package auth

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"hash/maphash"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"tidewater/internal/clientnet"
	"tidewater/internal/observe/loglimit"
)

// Attempts limits what failed logins cost. All ports of a broker share one, so that a client does
// not get further attempts at the next port.
//
// To check a password takes 10 ms of CPU time, on purpose. So each client (see clientnet) may fail
// a few times at once, and then once in a while. After that, its passwords are not checked at all.
// The right password must work even while somebody else guesses from behind the same gateway:
//
//	password ──► the one that worked last? ──yes──► logged in      a keyed hash: microseconds
//	                   │ no
//	                   ▼
//	             has the client a failure left? ──no──► ErrTooManyFailures: try again in a few seconds
//	                   │ yes
//	                   ▼
//	             compute PBKDF2 ──► logged in, or one failure less
//
// A client without a failure left passes the first step only if the user has logged in from there.
//
// Nothing survives the process. Memory is bounded. Its methods are safe for concurrent use.
type Attempts struct {
	// OnFailure, if set before the first use, gets the arguments of Failed. It must not block.
	OnFailure func(listener, user string, from netip.Addr, reason error)

	lines  *loglimit.Lines
	now    func() time.Time
	secret [sha256.Size]byte
	// computing limits the CPU time for passwords to half of the cores, however many clients send some.
	computing chan struct{}
	checks    singleflight.Group // by client, password and user

	mu                 sync.Mutex
	worked             map[string][sha256.Size]byte // by user, at most usersMax
	familiar           map[failureKey]bool          // where users have logged in, at most usersMax
	pending            int                          // passwords that are computed or wait for that
	pendingOf          map[netip.Prefix]int         // the same by each of networksOf
	perUser, perClient failures
}

// usersMax is how many users' passwords are recognized without PBKDF2.
const usersMax = 10_000

// pendingMax limits the passwords that wait for their check, to about 10 s of one core. The limits
// on connections do not, because a request keeps waiting after its connection is closed.
const pendingMax = 1024

// pendingPerClientMax keeps one client from taking all those places with copies of one guess.
const pendingPerClientMax = pendingMax / 8

// ErrTooManyFailures means that a password was not checked, since too many from the same client
// were wrong.
var ErrTooManyFailures = errors.New("too many failed logins from this address; try again in a few seconds")

// NewAttempts returns limits that log failures to lines. now is the clock.
func NewAttempts(lines *loglimit.Lines, now func() time.Time) *Attempts {
	a := &Attempts{
		lines: lines, now: now,
		computing: make(chan struct{}, max(runtime.GOMAXPROCS(0)/2, 1)),
		pendingOf: map[netip.Prefix]int{},
		worked:    map[string][sha256.Size]byte{},
		familiar:  map[failureKey]bool{},
		// One user from one client: 5 failures at once, then one every two seconds. A program with an old
		// password in its configuration leaves room for others.
		perUser: failures{seed: maphash.MakeSeed(), each: 2 * time.Second, most: 10 * time.Second},
		// All users from one client, which may be the gateway of an office: 25 at once, then 5 a second.
		perClient: failures{seed: maphash.MakeSeed(), each: 200 * time.Millisecond, most: 5 * time.Second},
	}
	_, _ = rand.Read(a.secret[:]) // never fails
	return a
}

// Failed logs a failed login: at which listener, as which user, from where, and why. user is empty
// if the client named none. Each port calls it for each login that fails, whatever the mechanism.
func (a *Attempts) Failed(listener, user string, from netip.Addr, reason error) {
	a.lines.Warn(from, "login failed", "listener", listener, "user", user, "error", reason)
	if a.OnFailure != nil {
		a.OnFailure(listener, user, from, reason)
	}
}

// holdMin and holdMax are how long the answer to a failed login is held back: the first as long as
// Kafka does (connection.failed.authentication.delay.ms), those of a client that fails all the time
// longer.
const holdMin, holdMax = 100 * time.Millisecond, 3 * time.Second

// Hold returns how long to hold back the answer to a login that failed for a reason, where the port
// can do that.
func (a *Attempts) Hold(user string, from netip.Addr, reason error) time.Duration {
	if errors.Is(reason, ErrTooManyFailures) {
		return holdMin // the client may have the right password, and tries again
	}
	client := clientnet.Of(from)
	a.mu.Lock()
	defer a.mu.Unlock()
	now := a.now()
	used := max(a.perUser.used(failureKey{client, user}, now), a.perClient.used(failureKey{client: client}, now))
	return holdMin + time.Duration(used*used*used*float64(holdMax-holdMin)) // a typing error costs little
}

// check reports whether a password belongs to a credential. The error is ErrTooManyFailures.
func (a *Attempts) check(user string, from netip.Addr, c *Credential, password string) (bool, error) {
	// The hash covers the credential, so that it ends with the password.
	mac := hmac.New(sha256.New, a.secret[:])
	mac.Write(c.StoredKey)
	mac.Write([]byte(password))
	hash := [sha256.Size]byte(mac.Sum(nil))
	if a.works(user, from, hash) {
		return true, nil
	}
	client := clientnet.Of(from)
	if !a.enqueue(client) {
		return false, fmt.Errorf("too many logins at once, or %w", ErrTooManyFailures)
	}
	defer a.dequeue(client)
	// An application opens many connections at once. Their equal passwords are one guess.
	ok, err, _ := a.checks.Do(client.String()+string(hash[:])+user, func() (any, error) { return a.compute(user, from, c, password, hash) })
	return ok.(bool), err
}

// compute is the slow part of check.
func (a *Attempts) compute(user string, from netip.Addr, c *Credential, password string, hash [sha256.Size]byte) (bool, error) {
	// The failure is counted before the password is checked. Otherwise, many connections could each
	// send another one at once.
	if !a.fail(user, from, 1) {
		return false, ErrTooManyFailures
	}
	a.computing <- struct{}{}
	ok := a.works(user, from, hash) || c.Checks(password) // many clients of one user can start at once
	<-a.computing
	if ok {
		a.succeed(user, from, hash)
	}
	return ok, nil
}

// networksOf returns a client and the networks around it, from narrow to wide. Any local process
// can choose an address in 127.0.0.0/8, so the default one is apart from the rest.
func networksOf(client netip.Prefix) []netip.Prefix {
	all := []netip.Prefix{client}
	if !client.IsValid() || client.Addr() == netip.AddrFrom4([4]byte{127, 0, 0, 1}) {
		return all
	}
	for i := networkLevels - 1; i > 0; i-- {
		all = append(all, netip.PrefixFrom(client.Addr(), client.Bits()*i/networkLevels).Masked())
	}
	return all
}

const networkLevels = 4

// enqueue takes a place in pending, if there is one. The second half of the places is for clients
// that have none. The fuller it is, the wider is the network that must have none. So the addresses
// of one network cannot keep other networks out.
func (a *Attempts) enqueue(client netip.Prefix) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.pending == pendingMax || a.pendingOf[client] == pendingPerClientMax {
		return false
	}
	networks := networksOf(client)
	for i, n := range networks {
		if a.pending >= pendingMax/2+i*pendingMax/2/networkLevels && a.pendingOf[n] > 0 {
			return false
		}
	}
	a.pending++
	for _, n := range networks {
		a.pendingOf[n]++
	}
	return true
}

func (a *Attempts) dequeue(client netip.Prefix) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pending--
	for _, n := range networksOf(client) {
		if a.pendingOf[n]--; a.pendingOf[n] == 0 {
			delete(a.pendingOf, n)
		}
	}
}

// works reports whether this is the hash of the password with which a user logged in last. It does
// not tell a stranger who has no failure left, because that one could then guess without a limit.
func (a *Attempts) works(user string, from netip.Addr, hash [sha256.Size]byte) bool {
	key := failureKey{clientnet.Of(from), user}
	a.mu.Lock()
	defer a.mu.Unlock()
	if last, ok := a.worked[user]; !ok || subtle.ConstantTimeCompare(last[:], hash[:]) != 1 {
		return false
	}
	if now := a.now(); !a.familiar[key] && a.perUser.allows(key, now, 1) && a.perClient.allows(failureKey{client: key.client}, now, 1) {
		remember(a.familiar, failureKey{key.client, strings.Clone(user)}, true)
	}
	return a.familiar[key]
}

// succeed remembers a password that works, and takes back the failure that compute counted.
func (a *Attempts) succeed(user string, from netip.Addr, hash [sha256.Size]byte) {
	a.fail(user, from, -1)
	a.mu.Lock()
	defer a.mu.Unlock()
	user = strings.Clone(user)
	remember(a.worked, user, hash)
	remember(a.familiar, failureKey{clientnet.Of(from), user}, true)
}

// remember sets a key in a map of at most usersMax entries.
func remember[K comparable, V any](m map[K]V, key K, value V) {
	if _, ok := m[key]; !ok && len(m) >= usersMax {
		for other := range m { // any: its user's next login brings it back
			delete(m, other)
			break
		}
	}
	m[key] = value
}

// fail counts n failures of a client, if it has as many left for this user and for all users. It
// reports whether it had.
func (a *Attempts) fail(user string, from netip.Addr, n int) bool {
	client := clientnet.Of(from)
	one, all := failureKey{client, user}, failureKey{client: client}
	a.mu.Lock()
	defer a.mu.Unlock()
	now := a.now()
	allowed := a.perUser.allows(one, now, n) && a.perClient.allows(all, now, n)
	if allowed {
		a.perUser.add(one, now, n)
		a.perClient.add(all, now, n)
	}
	return allowed
}

// failures remembers for each key when all of its failures are forgotten. Each failure moves that
// time by each, up to most from now.
//
// The table has a fixed size, and a key's place is a hash of it. Keys that share a place share
// their failures. This is rare, and nobody can cause it on purpose, since the hash has a secret
// seed. A map would need a limit, and an attacker who reaches that limit would make it forget
// others.
type failures struct {
	seed       maphash.Seed
	each, most time.Duration
	forgotten  [1 << 13]int64 // Unix nanoseconds
}

// failureKey is a client and a user, or no user for all of them.
type failureKey struct {
	client netip.Prefix
	user   string
}

func (f *failures) place(key failureKey) *int64 {
	return &f.forgotten[maphash.Comparable(f.seed, key)%uint64(len(f.forgotten))]
}

// wait returns how long it takes until all failures of a key are forgotten.
func (f *failures) wait(key failureKey, now time.Time) time.Duration {
	return max(time.Duration(*f.place(key)-now.UnixNano()), 0)
}

func (f *failures) allows(key failureKey, now time.Time, n int) bool {
	return f.wait(key, now)+time.Duration(n)*f.each <= f.most
}

func (f *failures) add(key failureKey, now time.Time, n int) {
	*f.place(key) = now.Add(f.wait(key, now) + time.Duration(n)*f.each).UnixNano()
}

// used returns which part of its failures a key has used, from 0 to 1.
func (f *failures) used(key failureKey, now time.Time) float64 {
	return float64(f.wait(key, now)) / float64(f.most)
}

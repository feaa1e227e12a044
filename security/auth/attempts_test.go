package auth

import (
	"bytes"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/clientnet"
	"tidewater/internal/observe/loglimit"
)

var (
	office = netip.MustParseAddr("192.0.2.1")
	other  = netip.MustParseAddr("192.0.2.2")
)

// attempted returns alice's logins with a clock that the test moves, and how many passwords were
// computed.
func attempted(t *testing.T) (l *Logins, pass func(time.Duration), computed func(do func()) int) {
	l = logins(t)
	now := time.Unix(1_700_000_000, 0)
	l.Attempts = NewAttempts(loglimit.New(slog.New(slog.DiscardHandler), time.Now), func() time.Time { return now })
	return l, func(d time.Duration) { now = now.Add(d) }, func(do func()) int {
		// A computation without a failure left is impossible, and each takes one until it ends well.
		before := l.Attempts.perClient.wait(failureKey{client: netip.PrefixFrom(office, 32)}, now)
		do()
		return int((l.Attempts.perClient.wait(failureKey{client: netip.PrefixFrom(office, 32)}, now) - before) / l.Attempts.perClient.each)
	}
}

// separate chooses seeds until key shares its place with none of the others. With a random seed,
// any two keys share their failures once in 8,192 times.
func (f *failures) separate(key failureKey, others ...failureKey) {
	for slices.ContainsFunc(others, func(o failureKey) bool { return f.place(o) == f.place(key) }) {
		f.seed = maphash.MakeSeed()
	}
}

// Wrong passwords cost CPU time only a few times; then they are refused without being checked.
func TestWrongPasswordsAreCheckedRarely(t *testing.T) {
	l, pass, computed := attempted(t)
	const users = 30
	here, elsewhere := clientnet.Of(office), clientnet.Of(other)
	guessed := []failureKey{{here, "alice"}}
	for i := range users {
		guessed = append(guessed, failureKey{here, fmt.Sprint("user", i)})
	}
	l.Attempts.perUser.separate(failureKey{elsewhere, "alice"}, guessed...)
	l.Attempts.perClient.separate(failureKey{client: elsewhere}, failureKey{client: here})
	guess := func(user string) (denied int) {
		for i := range 200 {
			switch _, err := l.Password(user, fmt.Sprint("guess", i), office); {
			case errors.Is(err, ErrDenied):
				denied++
			case !errors.Is(err, ErrTooManyFailures):
				t.Fatalf("%s: %v", user, err)
			}
		}
		return denied
	}
	if n := computed(func() { guess("alice") }); n != 5 {
		t.Errorf("%d wrong passwords of one user were checked, want 5", n)
	}
	// Other names do not help for long.
	if n := computed(func() {
		for i := range users {
			guess(fmt.Sprint("user", i))
		}
	}); n != 20 {
		t.Errorf("%d wrong passwords of other users were checked, want 20", n)
	}
	if _, err := l.Password("alice", "pencil", other); err != nil {
		t.Errorf("a client elsewhere pays for these failures: %v", err)
	}
	pass(10 * time.Second)
	if n := guess("alice"); n != 5 {
		t.Errorf("%d passwords were checked after a pause, want 5", n)
	}
}

// A client that knows its password logs in while another one guesses from behind the same gateway,
// and right after it if the broker has not seen the password before.
func TestGuessesDoNotLockOutTheUser(t *testing.T) {
	l, pass, _ := attempted(t)
	guess := func() {
		for range 100 {
			_, _ = l.Password("alice", "wrong", office) // refused, by the test above
		}
	}
	guess()
	if _, err := l.Password("alice", "pencil", office); !errors.Is(err, ErrTooManyFailures) {
		t.Errorf("an unknown password was checked: %v", err)
	}
	pass(2 * time.Second)
	if _, err := l.Password("alice", "pencil", office); err != nil {
		t.Fatalf("alice cannot log in 2 s after the last guess: %v", err)
	}
	guess()
	for range 100 {
		if login, err := l.Password("alice", "pencil", office); err != nil || login.Principal != "User:alice" {
			t.Fatalf("alice cannot log in while somebody else guesses: %v", err)
		}
	}
}

// After a start, the broker knows no password yet, and all connections of an application return.
func TestManyFirstLoginsAtOnceSucceed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _, _ := attempted(t)
		l.Attempts.computing = make(chan struct{}, 1)
		l.Attempts.computing <- struct{}{} // no check ends before all have begun
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() {
				if _, err := l.Password("alice", "pencil", office); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		<-l.Attempts.computing
		all.Wait()
	})
}

func TestRememberedPasswordCannotBeGuessedFromElsewhere(t *testing.T) {
	l, pass, _ := attempted(t)
	if _, err := l.Password("alice", "pencil", office); err != nil {
		t.Fatal(err)
	}
	for range 10 {
		_, _ = l.Password("alice", "wrong", other) // uses up the failures
	}
	if _, err := l.Password("alice", "pencil", other); !errors.Is(err, ErrTooManyFailures) {
		t.Errorf("a right guess beyond the limit: %v", err)
	}
	pass(2 * time.Second)
	if _, err := l.Password("alice", "pencil", other); err != nil {
		t.Errorf("within the limit: %v", err)
	}
}

// A password that worked ends with its credential: it is recognized by a hash of both.
func TestOldPasswordsEndAtOnce(t *testing.T) {
	l, _, _ := attempted(t)
	if _, err := l.Password("alice", "pencil", office); err != nil {
		t.Fatal(err)
	}
	next := credentialWith(t, ScramSHA512, "crayon", []byte("salt"))
	l.Credential = func(user string, m Mechanism) (Credential, bool) { return next, user == "alice" && m == ScramSHA512 }
	if _, err := l.Password("alice", "pencil", office); !errors.Is(err, ErrDenied) {
		t.Errorf("the old password: %v", err)
	}
	if _, err := l.Password("alice", "crayon", office); err != nil {
		t.Errorf("the new password: %v", err)
	}
	l.Credential = func(string, Mechanism) (Credential, bool) { return Credential{}, false }
	if _, err := l.Password("alice", "crayon", office); !errors.Is(err, ErrDenied) {
		t.Errorf("the password of a removed user: %v", err)
	}
}

// Neither many users nor many clients take more memory, and many clients do not lock out others.
func TestAttemptsAreBounded(t *testing.T) {
	l, _, _ := attempted(t)
	a := l.Attempts
	for i := range usersMax + 10 {
		a.succeed(fmt.Sprint("user", i), office, [32]byte{1})
	}
	if len(a.worked) != usersMax {
		t.Errorf("%d passwords are remembered, want %d", len(a.worked), usersMax)
	}
	// Without the table's limit an IPv6 network would be many clients.
	network := netip.MustParseAddr("2001:db8::").As16()
	allowed := 0
	for i := range 100 {
		network[15] = byte(i)
		if a.fail("alice", netip.AddrFrom16(network), 1) {
			allowed++
		}
	}
	if allowed != 5 {
		t.Errorf("%d failures of one IPv6 network were allowed, want 5", allowed)
	}
}

// SCRAM is cheap to check, so the right password always works. Wrong ones are answered later and
// later.
func TestFailedAnswersAreHeldBack(t *testing.T) {
	l, pass, _ := attempted(t)
	if hold := l.Attempts.Hold("alice", office, ErrDenied); hold != holdMin {
		t.Errorf("the first failure is held back for %s, want %s", hold, holdMin)
	}
	for range 20 {
		e, err := l.Begin(ScramSHA512, office)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := e.Step([]byte("n,,n=alice,r=abc")); err != nil || e.User() != "alice" {
			t.Fatalf("user %q, %v", e.User(), err)
		}
		if _, _, err := e.Step([]byte("c=biws,r=abc,p=AAAA")); !errors.Is(err, ErrDenied) {
			t.Fatal(err)
		}
	}
	if hold := l.Attempts.Hold("alice", office, ErrDenied); hold != holdMax {
		t.Errorf("the answer to a client that fails all the time is held back for %s, want %s", hold, holdMax)
	}
	pass(time.Minute)
	if hold := l.Attempts.Hold("alice", office, ErrDenied); hold != holdMin {
		t.Errorf("a minute later: %s, want %s", hold, holdMin)
	}
}

// The log names listener, user, address and reason of a failed login, without the password.
func TestFailedLoginsAreLogged(t *testing.T) {
	var out bytes.Buffer
	a := NewAttempts(loglimit.New(slog.New(slog.NewTextHandler(&out, nil)), time.Now), time.Now)
	a.Failed("registry", "alice", office, ErrDenied)
	for _, want := range []string{`msg="login failed"`, "client=192.0.2.1", "listener=registry", "user=alice", `error="invalid credentials"`} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %s in %s", want, &out)
		}
	}
}

// Many addresses together have more failures left than the broker can compute.
func TestWaitingPasswordsHaveALimit(t *testing.T) {
	l, _, _ := attempted(t)
	l.Attempts.pending = pendingMax
	for range 10 {
		if _, err := l.Password("alice", "guess", office); !errors.Is(err, ErrTooManyFailures) {
			t.Fatalf("with a full queue: %v", err)
		}
	}
	l.Attempts.pending--
	for range 2 {
		if _, err := l.Password("alice", "guess", office); !errors.Is(err, ErrDenied) {
			t.Fatalf("with one free place: %v", err)
		}
	}
}

func TestBusyAddressesLeaveRoomForOtherPasswords(t *testing.T) {
	l, _, _ := attempted(t)
	for i := range 2 * pendingMax {
		l.Attempts.enqueue(clientnet.Of(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)})))
	}
	if _, err := l.Password("alice", "guess", office); !errors.Is(err, ErrDenied) {
		t.Errorf("the password was not checked: %v", err)
	}
}

func TestBusyNetworkLeavesRoomForOtherPasswords(t *testing.T) {
	for pattern, user := range map[string]string{
		"127.%d.%d.2": "127.0.0.1", "10.%d.%d.2": "192.0.2.1", "10.1.%d.%d": "10.2.0.1", "2001:db8:%d:%d::": "2001:db9::1",
	} {
		l, _, _ := attempted(t)
		for i := range 4 * pendingMax {
			l.Attempts.enqueue(clientnet.Of(netip.MustParseAddr(fmt.Sprintf(pattern, i/16, i%16))))
		}
		before := len(l.Attempts.pendingOf)
		if _, err := l.Password("alice", "pencil", netip.MustParseAddr(user)); err != nil || len(l.Attempts.pendingOf) != before {
			t.Errorf("from %s: %v; %d networks wait, want %d", user, err, len(l.Attempts.pendingOf), before)
		}
	}
}

func TestOneClientLeavesPlacesForParallelLogins(t *testing.T) {
	l, _, _ := attempted(t)
	for range pendingMax {
		l.Attempts.enqueue(clientnet.Of(office))
	}
	l.Attempts.enqueue(clientnet.Of(other))
	if !l.Attempts.enqueue(clientnet.Of(other)) {
		t.Error("another client does not get two places")
	}
}

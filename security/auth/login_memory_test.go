package auth

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"time"
)

func TestLargeLoginMessagesTakeLittleMemory(t *testing.T) {
	const size = 1 << 20
	l := logins(t)
	l.Mechanisms = append(l.Mechanisms, OAuthBearer)
	for m, text := range map[Mechanism]string{
		Plain:       strings.Repeat("\x00", size),
		ScramSHA256: "n,,n=alice,r=" + strings.Repeat("a", size),
		OAuthBearer: "n,," + strings.Repeat("\x01", size),
	} {
		e, err := l.Begin(m, netip.Addr{})
		if err != nil {
			t.Fatal(err)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, _, err = e.Step([]byte(text))
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, ErrDenied) || used > 4*size {
			t.Errorf("%s allocates %d bytes, and returns %v", m, used, err)
		}
	}
}

func TestLargeTokensAreNeitherParsedNorKept(t *testing.T) {
	long := strings.Repeat("a", tokenBytesMax+1)
	if _, err := new(TokenRules).Check(long, nil, time.Now()); !errors.Is(err, ErrDenied) || !strings.Contains(err.Error(), "fewer claims") {
		t.Errorf("a large token: %v", err)
	}
	b := &bearer{check: func(token string) (*Login, error) { return nil, fmt.Errorf("%w: %s", ErrDenied, token) }}
	if _, _, err := b.Step([]byte("n,,\x01auth=Bearer " + long)); err != nil {
		t.Fatal(err)
	}
	if _, _, err := b.Step(nil); !errors.Is(err, ErrDenied) || len(err.Error()) > 2*reasonBytesMax {
		t.Errorf("the exchange keeps %.100v", err)
	}
}

func TestCostlyHeaderOfATokenIsNotParsed(t *testing.T) {
	nested := func(depth int) string { return `"x":` + strings.Repeat("[", depth) + strings.Repeat("]", depth) }
	for member, refusal := range map[string]string{nested(4): "", nested(9900): "objects and arrays", `"\u006awk":{"kty":"RSA"}`: "key of its own"} {
		token := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"ES256",`+member+"}")) + ".e30.AAAA"
		if _, err := ParseToken(token, TokenAlgorithms...); (err == nil) != (refusal == "") || !strings.Contains(fmt.Sprint(err), refusal) {
			t.Errorf("%.30s: %v", member, err)
		}
	}
}

package keyring

import (
	"bytes"
	"encoding/hex"
	"errors"
	"strings"
	"testing"

	"tidewater/internal/testalloc"
)

const (
	first  = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	second = "Hx4dHBsaGRgXFhUUExIREA8ODQwLCgkIBwYFBAMCAQA="
)

func mustParse(t testing.TB, lines ...string) *Ring {
	t.Helper()
	r, err := Parse([]byte(strings.Join(lines, "\n")))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// The first key encrypts and all keys decrypt, so a key can be changed: first both rings know both
// keys, then the order changes, then the old key goes.
func TestKeysCanBeChanged(t *testing.T) {
	old := mustParse(t, first).Seal("alice", []byte("secret"))
	if opened, err := mustParse(t, "# new key first", second, "", first).Open("alice", old); err != nil || string(opened) != "secret" {
		t.Errorf("with both keys: %q, %v", opened, err)
	}
	renewed := mustParse(t, second, first).Seal("alice", []byte("secret"))
	if opened, err := mustParse(t, second).Open("alice", renewed); err != nil || string(opened) != "secret" {
		t.Errorf("without the old key: %q, %v", opened, err)
	}
	for _, r := range []*Ring{mustParse(t, second), nil} {
		if _, err := r.Open("alice", old); !errors.Is(err, ErrUnknownKey) || !strings.Contains(err.Error(), mustParse(t, first).IDs()[0]) {
			t.Errorf("with another key: %v", err)
		}
	}
}

// A sealed secret is bound to its context, and every changed byte is noticed. Equal secrets give
// equal bytes.
func TestSealedSecretsAreBound(t *testing.T) {
	r := mustParse(t, first)
	sealed := r.Seal("alice", []byte("secret"))
	if !bytes.Equal(sealed, r.Seal("alice", []byte("secret"))) || bytes.Contains(sealed, []byte("secret")) {
		t.Errorf("sealed as %x", sealed)
	}
	if _, err := r.Open("bob", sealed); !errors.Is(err, ErrDamaged) {
		t.Errorf("alice's secret is opened as bob's: %v", err)
	}
	for i := range sealed {
		broken := bytes.Clone(sealed)
		broken[i] ^= 1
		if _, err := r.Open("alice", broken); err == nil {
			t.Errorf("byte %d is changed, and nobody notices", i)
		}
		if _, err := r.Open("alice", sealed[:i]); err == nil {
			t.Errorf("the secret is cut to %d bytes, and nobody notices", i)
		}
	}
}

// What one build sealed, all later ones open: docs/formats/cluster-metadata.md.
func TestGoldenBytes(t *testing.T) {
	const golden = "01fd3d6691c823a3549bca0fa74abd446a299c0d6db1c8e513dc38f8060d473d3d584447f5109999659e9e"
	if got := hex.EncodeToString(mustParse(t, first).Seal("alice", []byte("secret"))); got != golden {
		t.Errorf("got %s", got)
	}
}

// A file that has no usable key is refused, without a word of what is in it.
func TestFaultyFilesAreRefused(t *testing.T) {
	for _, text := range []string{"", "# nothing\n", first + "\nhunter2hunter2", "c2hvcnQ=",
		strings.Repeat(first+"\n", keysMax+1), strings.Repeat("#", fileBytesMax+1)} {
		_, err := Parse([]byte(text))
		if err == nil || strings.Contains(err.Error(), "hunter2") || strings.Contains(err.Error(), "c2hvcnQ") {
			t.Errorf("%.40q: %v", text, err)
		}
	}
}

func FuzzOpen(f *testing.F) {
	r := mustParse(f, first, second)
	f.Add([]byte(nil))
	f.Add(r.Seal("", []byte("secret")))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, b []byte) {
		if secret, err := r.Open("", b); err == nil && !bytes.Equal(r.Seal("", secret), b) && !bytes.Equal(mustParse(t, second).Seal("", secret), b) {
			t.Errorf("opens %x, which Seal never returns", b)
		}
	}))
}

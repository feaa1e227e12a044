package cluster

import (
	"bytes"
	"crypto/rand"
	"errors"
	"slices"
	"testing"

	"tidewater/security/auth"
	"tidewater/security/keyring"
)

func testKeys(t testing.TB) *keyring.Ring {
	t.Helper()
	r, err := keyring.Parse([]byte("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// Who reads the bucket gets nothing with which passwords can be guessed: no salt, no key, and not
// the cluster's secret. With the operator's key the users come back from it, and without it their
// names.
func TestBucketHasNoReadableSecrets(t *testing.T) {
	other, err := keyring.Parse([]byte("Hx4dHBsaGRgXFhUUExIREA8ODQwLCgkIBwYFBAMCAQA="))
	if err != nil {
		t.Fatal(err)
	}
	v := sampleView()
	v.credentials = map[string]*UserCredential{}
	for _, name := range []string{"billing", "shop"} {
		c, err := auth.NewCredential(auth.ScramSHA512, name+"'s", auth.IterationsMin, rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		v.credentials[credentialKey(name, c.Mechanism)] = &UserCredential{User: name, Credential: c}
	}
	for _, c := range []struct {
		name        string
		sealed, got *keyring.Ring
		locked      []string
		err         error
	}{
		{"the same key", testKeys(t), testKeys(t), nil, nil},
		{"another key", testKeys(t), other, []string{"billing", "shop"}, keyring.ErrUnknownKey},
		{"no key at the restore", testKeys(t), nil, []string{"billing", "shop"}, keyring.ErrUnknownKey},
		{"no key at all", nil, testKeys(t), []string{"billing", "shop"}, nil},
	} {
		blob := v.Export(ExportOptions{Keys: c.sealed})
		for _, u := range v.credentials {
			for _, secret := range [][]byte{u.Salt, u.StoredKey, u.ServerKey, v.secret} {
				if bytes.Contains(blob, secret) {
					t.Errorf("%s: the snapshot has a secret", c.name)
				}
			}
		}
		if !bytes.Equal(blob, v.Export(ExportOptions{Keys: c.sealed})) {
			t.Errorf("%s: the snapshot changes each time", c.name)
		}
		read, err := DecodeView(blob)
		if err != nil {
			t.Fatal(err)
		}
		opened, locked, err := read.Unseal(c.got)
		if !errors.Is(err, c.err) || !slices.Equal(locked, c.locked) {
			t.Errorf("%s: locked are %v, %v", c.name, locked, err)
		}
		if known, ok := opened.Credential("billing", auth.ScramSHA512); ok != (len(c.locked) == 0) || ok && !known.Checks("billing's") {
			t.Errorf("%s: billing can log in: %t", c.name, ok)
		}
		if kept := bytes.Equal(opened.secret, v.secret); kept != (len(c.locked) == 0) || !kept && opened.secret != nil {
			t.Errorf("%s: the cluster's secret is %x", c.name, opened.secret)
		}
		// Without Unseal, no password fits.
		for _, u := range read.Credentials() {
			if u.Checks(u.User + "'s") {
				t.Errorf("%s: the encrypted credential lets %s in", c.name, u.User)
			}
		}
	}
}

// An encrypted credential lets in its own user only, whoever copies it to another in the bucket.
func TestSealedCredentialsBelongToTheirUser(t *testing.T) {
	v := sampleView()
	admin, err := auth.NewCredential(auth.ScramSHA256, "known to the attacker", auth.IterationsMin, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	v.credentials = map[string]*UserCredential{credentialKey("eve", admin.Mechanism): {User: "eve", Credential: admin}}
	read, err := DecodeView(v.Export(ExportOptions{Keys: testKeys(t)}))
	if err != nil {
		t.Fatal(err)
	}
	forged := *read.credentials[credentialKey("eve", admin.Mechanism)]
	forged.User = "admin"
	read.credentials[credentialKey("admin", admin.Mechanism)] = &forged
	if opened, locked, err := read.Unseal(testKeys(t)); !errors.Is(err, keyring.ErrDamaged) ||
		!slices.Equal(locked, []string{"admin"}) || len(opened.credentials) != 1 {
		t.Errorf("locked are %v, %v", locked, err)
	}
}

// A snapshot says whether its cluster lets in clients without a login.
func TestSnapshotSaysWhetherLoginsAreRequired(t *testing.T) {
	for _, login := range []bool{false, true} {
		read, err := DecodeView(sampleView().Export(ExportOptions{LoginRequired: login}))
		if err != nil || read.RequiresLogin() != login {
			t.Errorf("login %t does not come back: %v", login, err)
		}
	}
}

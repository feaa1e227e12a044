package cluster

import (
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tidewater/security/keyring"
)

// The secrets of the metadata snapshot in the bucket. Others than brokers read the bucket, and
// could guess passwords offline if they had what the controller keeps of them. So the snapshot has
// each user with name and mechanism, and in the place of the stored key either nothing or the whole
// credential, encrypted with a key of the operator's. The same holds for a transform's variables,
// and for the detail of its failure, which may quote a record.

// ExportOptions say how a snapshot for the bucket treats secrets.
type ExportOptions struct {
	// Keys encrypt the secrets. Without keys the snapshot has none.
	Keys *keyring.Ring
	// LoginRequired: the cluster serves clients only after a login, and so must its read replicas.
	LoginRequired bool
}

// loginValue is only in snapshots for the bucket; see ExportOptions.
var loginValue = singletonTable{
	tableInfo: tableInfo{letter: 'l', title: "whether clients must log in"},
	clear:     func(v *View) { v.loginRequired = false },
	isSet:     func(v *View) bool { return v.loginRequired },
	value:     func(v *View) any { return v.loginRequired },
	decode:    func(v *View, b []byte) (err error) { v.loginRequired, err = decode[bool](b); return err },
}

// Export returns the metadata as one blob for the bucket. It has no delegation tokens, and all
// other secrets only encrypted. Equal views and options give equal bytes.
func (v *View) Export(o ExportOptions) []byte {
	public := *v
	for _, t := range tables {
		if t.info().secret {
			t.reset(&public)
		}
	}
	for at, u := range v.credentials {
		s := &UserCredential{User: u.User}
		s.Mechanism, s.Iterations = u.Mechanism, u.Iterations
		if o.Keys != nil {
			s.StoredKey = o.Keys.Seal(v.sealedAs(credentialTable.letter, at), marshal(u))
		}
		public.credentials[at] = s
	}
	if v.secret != nil && o.Keys != nil {
		public.secret = o.Keys.Seal(v.sealedAs(secretValue.letter, ""), v.secret)
	}
	public.transforms = make(map[string]*Transform, len(v.transforms))
	for name, t := range v.transforms {
		public.transforms[name] = v.sealTransform(o.Keys, *t)
	}
	public.loginRequired = o.LoginRequired
	return public.EncodeWithSecrets()
}

// sealedAs is the context of an encrypted secret: it counts only for this cluster, and for the key
// that it stands under.
func (v *View) sealedAs(letter byte, at string) string {
	return fmt.Sprintf("cluster %s, key %c%s", hex.EncodeToString(v.identity.ClusterID[:]), letter, at)
}

// Unseal returns a view from a snapshot with its secrets decrypted. Users whose credentials are not
// there, or cannot be decrypted, are left out and returned by name. The error says why decryption
// failed: keyring.ErrUnknownKey or keyring.ErrDamaged; the view is usable then, too.
func (v *View) Unseal(keys *keyring.Ring) (opened *View, locked []string, err error) {
	out := *v
	out.credentials = map[string]*UserCredential{}
	var failed []error
	for _, at := range slices.Sorted(maps.Keys(v.credentials)) {
		u, err := v.unsealCredential(keys, at)
		if err != nil {
			failed = append(failed, err)
		}
		if u == nil {
			locked = append(locked, v.credentials[at].User)
			continue
		}
		out.credentials[at] = u
	}
	if v.secret != nil {
		if out.secret, err = keys.Open(v.sealedAs(secretValue.letter, ""), v.secret); err != nil {
			failed = append(failed, err)
		}
	}
	out.transforms = make(map[string]*Transform, len(v.transforms))
	for _, t := range v.Transforms() {
		if out.transforms[t.Name], err = v.unsealTransform(keys, *t); err != nil {
			failed = append(failed, err)
		}
	}
	slices.Sort(locked)
	if len(failed) > 0 {
		err = failed[0] // the others have the same cause, nearly always
	}
	return &out, slices.Compact(locked), err
}

// unsealCredential returns nil for a credential that nobody can log in with.
func (v *View) unsealCredential(keys *keyring.Ring, at string) (*UserCredential, error) {
	u := v.credentials[at]
	if len(u.StoredKey) == 0 {
		return nil, nil
	}
	text, err := keys.Open(v.sealedAs(credentialTable.letter, at), u.StoredKey)
	if err != nil {
		return nil, err
	}
	u = &UserCredential{}
	if err := errors.Join(unmarshal(text, u), u.Validate()); err != nil {
		return nil, fmt.Errorf("%w: %w", keyring.ErrDamaged, err)
	}
	return u, nil
}

// CauseEnvLost is the cause of a transform with EnvLost.
const CauseEnvLost = "a restore or a promote could not bring back the values of its variables, which needs metadata-key-file: " +
	"deploy the transform again, with --env"

// sealTransform returns a transform as the bucket has it. keys may be nil.
func (v *View) sealTransform(keys *keyring.Ring, t Transform) *Transform {
	if keys != nil && (len(t.Env) > 0 || t.Detail != "") {
		t.Sealed = keys.Seal(v.sealedAs(transformTable.letter, t.Name), marshal(&Transform{Env: t.Env, EnvLost: t.EnvLost, Detail: t.Detail}))
	}
	t.Env, t.EnvLost, t.Detail = maps.Clone(t.Env), len(t.Env) > 0, ""
	for name := range t.Env {
		t.Env[name] = ""
	}
	return &t
}

// unsealTransform reverses sealTransform. It returns a transform also with an error. Without its
// variables, the code could write wrong output, so such a transform is stopped.
func (v *View) unsealTransform(keys *keyring.Ring, t Transform) (_ *Transform, err error) {
	if t.Sealed != nil {
		var text []byte
		var secrets Transform
		if text, err = keys.Open(v.sealedAs(transformTable.letter, t.Name), t.Sealed); err == nil {
			err = unmarshal(text, &secrets)
		}
		if t.Sealed = nil; err == nil {
			t.Env, t.EnvLost, t.Detail = secrets.Env, secrets.EnvLost, secrets.Detail
		}
	}
	if t.EnvLost && t.State == TransformRunning {
		t.State, t.Cause = TransformStopped, CauseEnvLost
	}
	return &t, err
}

// RequiresLogin reports whether the cluster of a snapshot serves clients only after a login.
func (v *View) RequiresLogin() bool { return v.loginRequired }

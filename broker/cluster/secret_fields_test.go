package cluster

import (
	"bytes"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"tidewater/security/auth"
	"tidewater/security/keyring"
)

const marker = "MARKED-SECRET"

// secretFields put the marker into each stored field that is secret.
var secretFields = map[string]func(*View){
	"entities.secret":      func(v *View) { v.secret = []byte(marker) },
	"Credential.Salt":      func(v *View) { v.Credentials()[0].Salt = []byte(marker) },
	"Credential.StoredKey": func(v *View) { v.Credentials()[0].StoredKey = []byte(marker) },
	"Credential.ServerKey": func(v *View) { v.Credentials()[0].ServerKey = []byte(marker) },
	"Delegation.Secret":    func(v *View) { v.Delegations(func(t *auth.Delegation) { t.Secret = []byte(marker) }) },
	"Delegation.SourcePassword": func(v *View) {
		v.Delegations(func(t *auth.Delegation) { t.SourcePassword = []byte(marker) })
	},
	"Transform.Env":    func(v *View) { v.Transforms()[0].Env = map[string]string{"KEY": marker} },
	"Transform.Detail": func(v *View) { v.Transforms()[0].Detail = marker },
}

// textFields adds the stored fields below a type that hold texts or bytes.
func textFields(t reflect.Type, name string, found map[string]bool) {
	switch kind := t.Kind(); {
	case kind == reflect.String, kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		found[name] = true
	case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Map:
		textFields(t.Elem(), name, found)
	case kind == reflect.Struct:
		for f := range t.Fields() {
			if f.IsExported() || t == reflect.TypeFor[entities]() {
				textFields(f.Type, t.Name()+"."+f.Name, found)
			}
		}
	}
}

// Each stored field is declared public or secret, and the bucket has no secret one.
func TestEachStoredFieldIsPublicOrSecret(t *testing.T) {
	public, err := os.ReadFile("testdata/public-fields")
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]bool{}
	textFields(reflect.TypeFor[entities](), "", found)
	for name := range found {
		if slices.Contains(strings.Fields(string(public)), name) == (secretFields[name] != nil) {
			t.Errorf("add %s to either testdata/public-fields or secretFields", name)
		}
	}
	for name, mark := range secretFields {
		v := sampleView()
		mark(v)
		for _, keys := range []*keyring.Ring{nil, testKeys(t)} {
			if bytes.Contains(v.Export(ExportOptions{Keys: keys}), []byte(marker)) || !bytes.Contains(v.EncodeWithSecrets(), []byte(marker)) {
				t.Errorf("%s must be in the controller's store, and not in the bucket", name)
			}
		}
	}
}

// With the key, a transform comes back as it was. Without it, the transform does not run.
func TestTransformNeedsTheKeyForItsVariables(t *testing.T) {
	v, key := sampleView(), testKeys(t)
	v.transforms["mask"].State = TransformRunning
	for _, keys := range [][2]*keyring.Ring{{key, key}, {key, nil}, {nil, key}} {
		read, err := DecodeView(v.Export(ExportOptions{Keys: keys[0]}))
		if err != nil {
			t.Fatal(err)
		}
		opened, _, _ := read.Unseal(keys[1])
		got, lost := opened.Transform("mask"), keys[0] != keys[1]
		if lost && (!got.EnvLost || got.State != TransformStopped) || !lost && !reflect.DeepEqual(got, v.Transform("mask")) {
			t.Errorf("lost is %t, and the transform is %+v", lost, got)
		}
	}
}

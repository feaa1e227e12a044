package objstore

import (
	"errors"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// failsToRenew returns credentials once. They are due for renewal, but valid for another hour.
type failsToRenew struct{ credentials.Static }

func (p *failsToRenew) IsExpired() bool { return true }

func (p *failsToRenew) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	if p.AccessKeyID != "" {
		return credentials.Value{}, errors.New("STS is down")
	}
	p.Value = credentials.Value{AccessKeyID: "key", Expiration: time.Now().Add(time.Hour)}
	return p.Value, nil
}

func TestValidCredentialsOutlastAFailedRenewal(t *testing.T) {
	creds := credentials.New(&sources{all: []credentials.Provider{&failsToRenew{}}})
	for range 3 {
		if v, err := creds.GetWithContext(nil); err != nil || v.AccessKeyID != "key" {
			t.Fatalf("access key is %q: %v", v.AccessKeyID, err)
		}
	}
}

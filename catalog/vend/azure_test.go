package vend

import (
	"context"
	"net/http"
	"testing"
	"time"

	"tidewater/internal/objstore"
)

// On Azure, a writer gets a token that reads its folder, under the names that engines know.
func TestSessionsOnAzureOnlyRead(t *testing.T) {
	objstore.RegisterFolderTokens(objstore.SchemeAzure, func(objstore.Config, *http.Client) (objstore.FolderTokens, error) {
		return func(_ context.Context, folder string, _ time.Time) (string, error) { return "reads " + folder, nil }, nil
	})
	bucket, err := objstore.Parse("abfss://lake@account.dfs.core.windows.net/p")
	if err != nil {
		t.Fatal(err)
	}
	s, err := NewSessions(SessionsConfig{Bucket: bucket, Life: time.Hour, TrustWriters: true, Now: func() time.Time { return time.Unix(0, 0) }})
	if err != nil {
		t.Fatal(err)
	}
	session, err := s.For(t.Context(), as("User:a"), Grant{"t", true})
	if p := session.Properties; err != nil || session.Write || p["adls.sas-token.account.dfs.core.windows.net"] != "reads p/t" ||
		p["adls.sas-token-expires-at-ms.account.dfs.core.windows.net"] != "3600000" {
		t.Errorf("got %+v, %v", session, err)
	}
}

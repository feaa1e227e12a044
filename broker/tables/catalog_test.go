package tables

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"tidewater/broker/tables/catalogauth"
	"tidewater/internal/objstore"
)

// Azure needs no access key besides the secret. Shows that a secured cluster still keeps the secret
// to itself.
func TestSecretWithoutAccessKeyIsNotHandedOut(t *testing.T) {
	bucket, err := objstore.Parse("abfss://logs@acme.dfs.core.windows.net")
	if err != nil {
		t.Fatal(err)
	}
	tables := &Tables{cfg: Config{Security: &catalogauth.Config{}, Log: slog.New(slog.DiscardHandler)}}
	if got := fmt.Sprint(tables.clientConfig(&Warehouse{Bucket: bucket, Engines: EngineAccess{SecretKey: "hunter2"}})); strings.Contains(got, "hunter2") {
		t.Errorf("engines get %s", got)
	}
}

// Engines get the region that the broker signs with, also if the bucket's URL names none.
func TestEnginesGetARegion(t *testing.T) {
	place := &Warehouse{Bucket: objstore.Config{Bucket: "lake", Endpoint: "http://127.0.0.1:9000"}}
	if got := (&Tables{}).clientConfig(place); got["client.region"] != "us-east-1" {
		t.Errorf("engines get %v", got)
	}
}

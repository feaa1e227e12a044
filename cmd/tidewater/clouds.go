package main

import (
	"fmt"
	"net/url"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/objstore/azure"
	"tidewater/internal/objstore/gcs"
	"tidewater/server"
)

// registerClouds makes objstore accept the clouds' schemes. Nothing else in the product imports
// their clients, so that the tests of other packages do not compile the clouds' libraries.
func registerClouds() {
	gcs.Register()
	azure.Register()
}

// cloudFiles is tableFiles for a table in Google Cloud Storage or Azure Blob Storage.
func cloudFiles(t *catalog.Table, location *url.URL) (tablefs.FS, error) {
	var store objstore.Store
	bucket, err := objstore.CloudOf(location, t.Config)
	if err == nil {
		store, err = objstore.Open(bucket)
	}
	if err != nil {
		return tablefs.FS{}, fmt.Errorf("open the bucket of table %s: %w", t.Ident, err)
	}
	return tablefs.FS{Store: store, Root: bucket.Root(), Concurrent: parallel.AtMost(tablefs.RequestsMax)}, nil
}

// dropDevKeys removes the default keys of dev if the bucket is in a cloud, where they mean nothing.
func dropDevKeys(cfg *server.Config) {
	if bucket, err := objstore.Parse(cfg.Bucket); err != nil || bucket.Scheme == "" {
		return
	}
	if cfg.BucketSecretKey == devSecret {
		cfg.BucketAccessKey, cfg.BucketSecretKey = "", ""
	}
	if cfg.CatalogSecretKey == devSecret {
		cfg.CatalogAccessKey, cfg.CatalogSecretKey = "", ""
	}
}

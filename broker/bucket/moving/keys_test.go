package moving

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidewater/internal/objstore"
)

// Shows that a step leads only to the configured S3 service or to a listed bucket, each with its
// own keys, and that an error does not quote the file.
func TestOnlyAllowedBucketsAreOpened(t *testing.T) {
	cfg := Config{Home: Access{Bucket: "s3://a?region=r", SecretKey: "home"}, KeysFile: filepath.Join(t.TempDir(), "keys.yaml")}
	find := func(file, url string) (Access, error) {
		if err := os.WriteFile(cfg.KeysFile, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		to, err := objstore.Parse(url)
		if err != nil {
			t.Fatal(err)
		}
		return cfg.find(to)
	}
	for url, want := range map[string]string{
		"s3://a?region=r": "home", "s3://b/p?region=r": "home", "s3://b?endpoint=https://other": "listed",
		"s3://b?region=r&endpoint=https://evil": "", "s3://b?region=evil.example": "", "s3://c?endpoint=other": "", "file:///etc": "",
		"s3://www?region=r&style=virtual": "",
	} {
		got, err := find("- bucket: s3://b/?endpoint=other\n  bucket-secret-key: listed\n", url)
		if got.SecretKey != want || (err != nil) != (want == "") {
			t.Errorf("%s has the key %q, %v; want %q", url, got.SecretKey, err, want)
		}
	}
	for _, file := range []string{"- hunter2\n", "- bucket: s3://b?secret=hunter2\n", "- bucket: s3://key:hunter2/x@b\n"} {
		if _, err := find(file, "s3://b"); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("error is %v", err)
		}
	}
	// The clouds have no region, and by default no endpoint. That must not make them one service.
	all := []string{"s3://a", "gs://a", "gs://b", "gs://a?endpoint=evil", "abfss://a@x.dfs.core.windows.net", "abfss://a@x.dfs.evil.example"}
	for _, cfg.Home.Bucket = range all {
		for _, url := range all {
			if _, err := find("", url); (err == nil) != (url == cfg.Home.Bucket) {
				t.Errorf("from %s to %s: error is %v", cfg.Home.Bucket, url, err)
			}
		}
	}
}

package bucket

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"tidewater/internal/kafkaconfig"
	"tidewater/internal/objstore"
	"tidewater/internal/objstore/storemeter"
	"tidewater/internal/setting"
	"tidewater/tiering/check"
)

// Settings name the object store, and say how a broker uses it.
type Settings struct {
	// Bucket is the object store, as objstore.Parse reads it. If it is empty,
	// everything stays on local disks, without tiering or tables.
	Bucket string
	// BucketAccessKey and BucketSecretKey are its credentials.
	BucketAccessKey string
	BucketSecretKey string
	// BucketKeysFile lists other buckets that a move may lead to, with their keys. It need not exist.
	BucketKeysFile string
	// BucketPricesFile has the store's prices, for the metrics that estimate cost; empty omits these.
	BucketPricesFile string
	// BucketCheckRequestsPerHour limits the background check of the bucket; 0 disables it.
	BucketCheckRequestsPerHour int
	// CacheBytes limits the disk cache for data from the bucket.
	CacheBytes int64
	// TailEvery is the time between two rounds of tail objects, at least 100 ms.
	TailEvery time.Duration
	// DeleteGrace is how long unreferenced objects stay in the bucket, by the store's clock.
	DeleteGrace time.Duration
	// RestoreWindow is how far back a restore can go; 0 is DeleteGrace.
	RestoreWindow time.Duration
}

// SetDefaults implements setting.Feature.
func (s *Settings) SetDefaults() {
	*s = Settings{
		BucketKeysFile: "bucket-keys.yaml",
		// At the prices of S3, that is between half a cent and five cents for each hour of checking.
		BucketCheckRequestsPerHour: 10_000,
		CacheBytes:                 1 << 30,
		TailEvery:                  time.Second,
		DeleteGrace:                kafkaconfig.DeleteGraceDefault,
	}
}

// checkRateMin is the lowest rate of the background check, in requests per hour. With longer
// pauses, a busy partition deletes its manifests between the list and the read.
const checkRateMin = 1000

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.StringVar(&s.Bucket, "bucket", s.Bucket, "object store, "+objstore.Forms+"; empty stores everything on local disks only")
	f.StringVar(&s.BucketAccessKey, "bucket-access-key", s.BucketAccessKey, "access key of the bucket; on Azure, the name of the storage account")
	f.StringVar(&s.BucketSecretKey, "bucket-secret-key", s.BucketSecretKey, "secret key of the bucket; on Azure, an account key or a SAS token")
	f.StringVar(&s.BucketKeysFile, "bucket-keys-file", s.BucketKeysFile,
		"YAML file that lists the buckets to which 'tidewater bucket move' may lead, with their keys; read when a move names one, and need not exist before")
	f.StringVar(&s.BucketPricesFile, "bucket-prices-file", s.BucketPricesFile,
		"YAML file with the store's prices, as for 'tidewater bucket inventory --prices'; adds cost estimates to the metrics; read at the start")
	f.IntVar(&s.BucketCheckRequestsPerHour, "bucket-check-requests-per-hour", s.BucketCheckRequestsPerHour,
		"maximum request rate of the background check for missing and damaged objects, which one broker runs; 0 disables the check")
	f.Var((*setting.Bytes)(&s.CacheBytes), "cache-bytes", "maximum size of the disk cache for data read from the bucket")
	f.DurationVar(&s.TailEvery, "tail-every", s.TailEvery,
		"interval between uploads of the newest records to the bucket; a restore can lose this much, and the time of an upload")
	f.DurationVar(&s.RestoreWindow, "restore-window", s.RestoreWindow,
		"how far back 'restore --at' can go; segments that retention removes stay in the bucket this long; 0 uses delete-grace")
	f.DurationVar(&s.DeleteGrace, "delete-grace", s.DeleteGrace, "how long unreferenced objects stay in the bucket before they are deleted")
}

// Validate returns all faults of the settings, and of the price file.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.When(s.Bucket != "" && !setting.IsURL(s.Bucket, "s3", "gs", "abfss") && !strings.HasPrefix(s.Bucket, "file:///"),
		"bucket: %q: want s3://NAME, with ?endpoint=http://HOST:PORT for stores other than AWS, gs://NAME, "+
			"abfss://CONTAINER@ACCOUNT.dfs.core.windows.net, or file:///PATH", s.Bucket)
	_, err := s.Prices()
	f.Of("bucket-prices-file", err)
	rate := s.BucketCheckRequestsPerHour
	f.When(rate != 0 && (rate < checkRateMin || rate > 1e9), "bucket-check-requests-per-hour: %d: want 0, or from %d to 1000000000", rate, checkRateMin)
	f.When(s.TailEvery < 100*time.Millisecond, "tail-every: %s: want at least 100ms (each upload costs a PUT request)", s.TailEvery)
	f.When(s.RestoreWindow != 0 && s.RestoreWindow < s.DeleteGrace,
		"restore-window: %s: want 0, or at least delete-grace (%s)", s.RestoreWindow, s.DeleteGrace)
	f.When(s.DeleteGrace <= 0, "delete-grace: %s: want more than 0, so that readers can finish", s.DeleteGrace)
	return f.Err()
}

// Prices reads the price file. Without one, it returns nil.
func (s *Settings) Prices() (*storemeter.Prices, error) {
	if s.BucketPricesFile == "" {
		return nil, nil
	}
	text, err := os.ReadFile(s.BucketPricesFile)
	if err != nil {
		return nil, fmt.Errorf("%w; name a file with the store's prices, or remove the setting", err)
	}
	p, err := check.ReadPrices(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.BucketPricesFile, err)
	}
	return &storemeter.Prices{RequestPrices: p.RequestPrices, Currency: p.Currency, PerGiBMonth: p.PerGiBMonth}, nil
}

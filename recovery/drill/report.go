package drill

import (
	"fmt"
	"math"
	"slices"
	"time"

	"tidewater/internal/record"
	"tidewater/recovery/offline"
	"tidewater/tiering/check"
)

// Problems of a drill, in addition to the missing and damaged objects of package check.
const (
	// Gap: the bucket has later records of a partition, but not those in between.
	Gap check.Problem = "gap"
	// Unreadable: the restored broker does not serve what the restore found.
	Unreadable check.Problem = "unreadable"
	// Incomplete: the drill ended early, by an error or at a limit.
	Incomplete check.Problem = "incomplete"
)

// failuresMax is how many failures a report lists.
const failuresMax = 1000

// Report is the result of a drill. Its JSON form is for other programs: add fields, and change
// none.
type Report struct {
	Passed   bool      `json:"passed"`
	Started  time.Time `json:"started"`
	Finished time.Time `json:"finished"`
	Build    string    `json:"build"`
	Bucket   string    `json:"bucket"`
	Cluster  string    `json:"cluster"`
	// Incarnation is that of the live cluster.
	Incarnation uint32 `json:"incarnation"`
	// Recovery is nil if the restored cluster did not come to serve.
	Recovery *Recovery   `json:"recovery"`
	Loss     Loss        `json:"loss"`
	Verified VerifyStats `json:"verified"`
	Topics   []*Topic    `json:"topics"`
	// Failures are the first failuresMax of FailureCount.
	Failures     []check.Finding `json:"failures"`
	FailureCount int             `json:"failure_count"`
	Limits       Limits          `json:"limits"`
	Used         ResourceUsage   `json:"used"`
}

// Recovery is how long the cluster took to come back.
type Recovery struct {
	// Seconds run from the start of the restore until every partition and every group answered.
	Seconds float64 `json:"seconds"`
	// RestoreSeconds is the part before the broker started.
	RestoreSeconds float64 `json:"restore_seconds"`
}

// Loss is what would be lost if all brokers had been lost when the drill started.
type Loss struct {
	// AgeSeconds is the age of the newest upload, in whole seconds. It is nil if the restore failed or
	// no broker has ever uploaded.
	AgeSeconds *float64 `json:"age_seconds"`
	// NotUploaded: see audit.Summary.
	NotUploaded int64 `json:"records_not_uploaded"`
	// Gaps is how many partitions end at a gap. Each is a failure.
	Gaps int `json:"gaps"`
	// TornTransactions describe the parts of committed transactions that may lack records.
	TornTransactions []string `json:"torn_transactions"`
	// AbortedTransactions describe committed transactions that a restore aborts, so that none is torn.
	AbortedTransactions []string `json:"aborted_transactions"`
	// LateBrokers describe brokers whose newest upload is far older than that of the others.
	LateBrokers []string `json:"late_brokers"`
	// EmptyTopics are not tiered, and come back empty.
	EmptyTopics []string `json:"empty_topics"`
	// NewPasswords are the users whose passwords do not come back.
	NewPasswords []string `json:"users_without_password"`
	// Notes describe further losses.
	Notes []string `json:"notes"`
}

// VerifyStats is what the drill has read.
type VerifyStats struct {
	// Samples is the number of places read in each partition, 0 if all records were read.
	Samples      int   `json:"samples"`
	Records      int64 `json:"records"`
	Bytes        int64 `json:"bytes"`
	Groups       int   `json:"groups"`
	GroupOffsets int   `json:"group_offsets"`
	// Objects were checked for existence and size.
	Objects int64 `json:"objects"`
}

// Topic is the result for one topic.
type Topic struct {
	Name       string `json:"name"`
	Partitions int32  `json:"partitions"`
	// Offsets were restored: records, and markers of transactions.
	Offsets int64 `json:"offsets"`
	// Verified records were read and decoded.
	Verified int64 `json:"verified"`
	// Expired offsets were to be read, but retention or a client had deleted them since the restore.
	// It also counts those that the live cluster had merged into another segment.
	Expired int64 `json:"expired"`
	// Newest is the highest timestamp of the verified records.
	Newest time.Time `json:"newest_record,omitzero"`
}

// ResourceUsage is what the drill needed. Memory and disk are the highest measurements.
type ResourceUsage struct {
	MemoryBytes int64 `json:"memory_bytes"`
	DiskBytes   int64 `json:"disk_bytes"`
	ReadBytes   int64 `json:"read_bytes"`
	Requests    int64 `json:"requests"`
}

// newReport returns a report without results. Its lists are empty and not nil, so that JSON has no
// null in their place.
func newReport(cfg *Config, now time.Time) *Report {
	r := &Report{Started: now.UTC(), Build: cfg.Build, Bucket: cfg.Bucket, Limits: cfg.Limits, Topics: []*Topic{}, Failures: []check.Finding{},
		Loss: Loss{TornTransactions: []string{}, AbortedTransactions: []string{}, LateBrokers: []string{},
			EmptyTopics: []string{}, NewPasswords: []string{}, Notes: []string{}}}
	if !cfg.All {
		r.Verified.Samples = cfg.Samples
	}
	return r
}

// fail adds a failure. The reads and the check of objects may both find an object: it counts once.
func (r *Report) fail(f check.Finding) {
	if f.Key != "" && slices.ContainsFunc(r.Failures, func(g check.Finding) bool { return g.Key == f.Key }) {
		return
	}
	r.FailureCount++
	if len(r.Failures) < failuresMax {
		r.Failures = append(r.Failures, f)
	}
}

// yearsMax is the last year that JSON can show. Producers choose their timestamps.
const yearsMax = 9999

// count adds the verified records of a batch.
func (r *Report) count(t *Topic, records int64, b record.Batch) {
	t.Verified += records
	r.Verified.Records += records
	r.Verified.Bytes += int64(len(b))
	if at := time.UnixMilli(b.MaxTimestamp()).UTC(); records > 0 && b.MaxTimestamp() >= 0 && at.Year() <= yearsMax && at.After(t.Newest) {
		t.Newest = at
	}
}

// addRestore adds the losses that the restore found. age is that of the newest upload.
func (r *Report) addRestore(restored *offline.RestoreReport, age time.Duration) {
	l := &r.Loss
	if !restored.NewestTail.IsZero() {
		// If no broker of the incarnation has run, only the writer's clock says when the newest upload was.
		if age == math.MaxInt64 {
			age = 0
		}
		// The store's clock also counts uploads without records, such as a broker's claim at its start. The
		// writer's clock may be ahead. The higher age is the safe one.
		age = max(age, r.Started.Sub(restored.NewestTail))
		l.AgeSeconds = new(age.Round(time.Second).Seconds())
	}
	l.EmptyTopics = append(l.EmptyTopics, restored.Empty...)
	l.NewPasswords = append(l.NewPasswords, restored.NewPasswords...)
	l.Gaps = len(restored.LeftOut)
	for _, x := range restored.LeftOut {
		r.fail(check.Finding{Problem: Gap, Partition: fmt.Sprintf("%s-%d", x.Topic, x.Partition),
			Detail: fmt.Sprintf("the log ends at offset %d, because the bucket lacks the next records; later records, up to offset %d, are not restored",
				x.End, x.Behind)})
	}
	for _, x := range restored.Damaged {
		r.fail(check.Finding{Problem: Incomplete, Detail: fmt.Sprintf("a restore sets topic %s aside: %s", x.Topic, x.Reason)})
	}
	for _, fault := range restored.TableFaults {
		r.fail(check.Finding{Problem: Incomplete, Detail: "a restore cannot take later or aborted rows out of table " + fault})
	}
	for _, x := range restored.Aborted {
		l.AbortedTransactions = append(l.AbortedTransactions, fmt.Sprintf("%s-%d: %d of producer %d, from offset %d",
			x.Topic, x.Partition, x.Transactions, x.ProducerID, x.First))
	}
	for _, x := range restored.Cut {
		l.TornTransactions = append(l.TornTransactions, fmt.Sprintf("%s-%d: producer %d, from offset %d", x.Topic, x.Partition, x.ProducerID, x.Missing))
	}
	for _, b := range restored.Late {
		l.LateBrokers = append(l.LateBrokers, fmt.Sprintf("broker %d last uploaded at %s", b.Node, b.Wrote.UTC().Format(time.RFC3339)))
	}
	if n := len(restored.Unlisted); n > 0 {
		l.Notes = append(l.Notes, fmt.Sprintf("%d partitions have records in the bucket, but their topics were just created", n))
	}
	if !restored.Forgotten.IsZero() {
		l.Notes = append(l.Notes, fmt.Sprintf("transactions that committed up to %s may be torn without being listed",
			restored.Forgotten.UTC().Format(time.RFC3339)))
	}
}

func seconds(d time.Duration) float64 { return float64(d.Milliseconds()) / 1000 }

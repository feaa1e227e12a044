package worker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// Table runs the tasks of one topic in a Pool. It is safe for concurrent use. Of a
// translate.Config, its methods use FS and Log. Their errors are those of package translate, or
// wrap a *CrashError.
type Table struct {
	Pool  *Pool
	Topic record.TopicID
	// A worker makes the mode of a request again from Settings and Schemas.
	Settings topicconfig.Iceberg
	Schemas  mode.Schemas
	// Urgent reports whether a reader waits for the table's rounds. Any goroutine may call it.
	Urgent func() bool

	// recordBytes is the average size of a record in the last round, or 0.
	recordBytes atomic.Int64
}

// recordBytesAssumed is the size of a record before a table's first round. Each record is as much
// work as rowBytes more.
const recordBytesAssumed, rowBytes = 1 << 10, 64

func (t *Table) newJob(kind taskKind, cfg translate.Config, request translate.Request) *job {
	j := &job{table: t, fs: cfg.FS, log: cfg.Log, ranges: request.Ranges}
	j.task = task{Kind: kind, Root: cfg.FS.Root, Settings: t.Settings, Invalid: request.Invalid, EndAtInvalid: request.EndAtInvalid,
		RangeBytesMax: request.RangeBytesMax, RangeRecordsMax: request.RangeRecordsMax}
	j.Table.value, j.Dead.value = request.Table, request.Dead
	for _, r := range request.Ranges {
		j.Ranges = append(j.Ranges, taskRange{r.Source.ID(), r.From, r.To, r.Marked, r.Decided})
	}
	return j
}

func (j *job) urgent() bool { return j.Kind != taskMerge && j.table.Urgent() }

// Translate is translate.Translator.Translate. keys is the round that is attached to the request,
// or nil.
func (t *Table) Translate(ctx context.Context, cfg translate.Config, request translate.Request, keys *upsert.Round) (out translate.Result, _ error) {
	request.Ranges = translate.WarmingRanges(cfg.FS.Concurrent, request.Ranges)
	j := t.newJob(taskTranslate, cfg, request)
	for _, r := range request.Ranges {
		j.bytes += min(int64(r.To-r.From), smallBytesMax) * cmp.Or(t.recordBytes.Load(), recordBytesAssumed)
	}
	if keys != nil {
		j.Keys = new(keys.Seed())
	}
	h, err := t.Pool.run(ctx, j)
	if err != nil {
		return out, err
	}
	got := h.done.Result
	t.noteSizes(got.Done)
	out.Done, out.Wanted = got.Done, h.done.Wanted
	if out.Files, err = filesOf(&request.Table, got.Files); err == nil {
		out.DeadFiles, err = filesOf(request.Dead, got.DeadFiles)
	}
	if err == nil && keys != nil {
		err = keys.AddNotes(h.notes)
	}
	return out, err
}

func (t *Table) noteSizes(done []translate.RangeResult) {
	var size, records int64
	for _, d := range done {
		size, records = size+d.ValueBytes, records+int64(d.To-d.From)
	}
	if records > 0 {
		t.recordBytes.Store(size/records + rowBytes)
	}
}

// Sample is translate.Sample. After a crash, wanted gets the same types again.
func (t *Table) Sample(ctx context.Context, cfg translate.Config, request translate.Request, wanted func([]*columns.Type) bool) (bool, error) {
	j := t.newJob(taskSample, cfg, request)
	j.wanted = wanted
	h, err := t.Pool.run(ctx, j)
	return err == nil && h.done.Result.HasRecords, err
}

// Retry is translate.Translator.Retry.
func (t *Table) Retry(ctx context.Context, cfg translate.Config, request translate.Request,
	records []translate.Packed) (translate.Result, translate.Retried, error) {
	h, err := t.Pool.run(ctx, t.newJob(taskRetry, cfg, request).withRecords(records))
	if err != nil {
		return translate.Result{}, translate.Retried{}, err
	}
	files, err := filesOf(&request.Table, h.done.Result.Files)
	return translate.Result{Files: files, Wanted: h.done.Wanted}, h.done.Result.Retried, err
}

// Changes is translate.Changes.
func (t *Table) Changes(ctx context.Context, cfg translate.Config, _ mode.Upsert, records []translate.Packed) ([]translate.Change, error) {
	j := t.newJob(taskChanges, cfg, translate.Request{Table: translate.Target{Spec: *ice.UnpartitionedSpec}})
	h, err := t.Pool.run(ctx, j.withRecords(records))
	if err != nil {
		return nil, err
	}
	return h.done.Result.Changes, nil
}

func (j *job) withRecords(records []translate.Packed) *job {
	j.Records = records
	for _, r := range records {
		j.bytes += int64(len(r)) + rowBytes
	}
	return j
}

// Merge is translate.MergeFiles.
func (t *Table) Merge(ctx context.Context, cfg translate.Config, request translate.MergeRequest) (out translate.Merged, _ error) {
	j := t.newJob(taskMerge, cfg, translate.Request{Table: translate.Target{Location: request.Location, Spec: *ice.UnpartitionedSpec}})
	j.Schemas.value, j.Final = request.Schemas, request.Final
	for _, f := range request.Files {
		var deleted bytes.Buffer
		if f.Deleted != nil {
			if err := f.Deleted.Serialize(&deleted); err != nil {
				return out, fmt.Errorf("encode the deleted rows of %s: %w", f.Path, err)
			}
		}
		j.bytes += f.Bytes
		j.Files = append(j.Files, taskFile{f.Path, f.Bytes, f.Rows, deleted.Bytes(), f.Lineage})
	}
	h, err := t.Pool.run(ctx, j)
	if crash, ok := errors.AsType[*CrashError](err); ok && crash.file != "" {
		err = &translate.UnreadableError{Path: crash.file, Err: err} // later merges leave the file out
	}
	if err != nil {
		return out, err
	}
	got := h.done.Result
	if out.Sources, out.Schemas = got.Sources, got.Schemas; len(got.Files) > 0 {
		out.File, err = got.Files[0].file(request.Spec, request.Partition)
	}
	return out, err
}

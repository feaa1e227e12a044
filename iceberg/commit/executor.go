package commit

import (
	"context"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
)

// Executor decodes the records of a topic and merges its files. A broker uses a *worker.Table.
type Executor interface {
	// Translate is translate.Translator.Translate. keys is the round that is attached to the request,
	// or nil.
	Translate(ctx context.Context, cfg translate.Config, request translate.Request, keys *upsert.Round) (translate.Result, error)
	// Sample is translate.Sample. wanted may get the same types several times.
	Sample(ctx context.Context, cfg translate.Config, request translate.Request, wanted func([]*columns.Type) bool) (bool, error)
	// Retry is translate.Translator.Retry.
	Retry(ctx context.Context, cfg translate.Config, request translate.Request, records []translate.Packed) (translate.Result, translate.Retried, error)
	// Changes is translate.Changes.
	Changes(ctx context.Context, cfg translate.Config, u mode.Upsert, records []translate.Packed) ([]translate.Change, error)
	// Merge is translate.MergeFiles.
	Merge(ctx context.Context, cfg translate.Config, request translate.MergeRequest) (translate.Merged, error)
}

func (t Topic) executor() Executor {
	if t.Executor == nil {
		return inProcess{}
	}
	return t.Executor
}

// inProcess works in the caller's goroutine, as the simulation requires.
type inProcess struct{}

// Translate implements Executor.
func (inProcess) Translate(ctx context.Context, cfg translate.Config, request translate.Request, _ *upsert.Round) (translate.Result, error) {
	return translate.New(cfg).Translate(ctx, request)
}

// Sample implements Executor.
func (inProcess) Sample(ctx context.Context, cfg translate.Config, request translate.Request, wanted func([]*columns.Type) bool) (bool, error) {
	return translate.Sample(ctx, cfg, request, wanted)
}

// Retry implements Executor.
func (inProcess) Retry(ctx context.Context, cfg translate.Config, request translate.Request,
	records []translate.Packed) (translate.Result, translate.Retried, error) {
	return translate.New(cfg).Retry(ctx, request, records)
}

// Changes implements Executor.
func (inProcess) Changes(ctx context.Context, cfg translate.Config, u mode.Upsert, records []translate.Packed) ([]translate.Change, error) {
	return translate.Changes(ctx, cfg, u, records)
}

// Merge implements Executor.
func (inProcess) Merge(ctx context.Context, cfg translate.Config, request translate.MergeRequest) (translate.Merged, error) {
	return translate.MergeFiles(ctx, cfg, request)
}

package commit

import (
	"context"
	"fmt"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/codec"

	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// taskFormat is the format version in which the entries of data files travel. Later versions only
// add fields that a new data file does not have.
const taskFormat = 2

// Task asks a broker to write data files for a table. It has either Ranges or Merge. Task and
// Output travel as JSON: docs/formats/rpc.md.
type Task struct {
	// ID is random, and never used again.
	ID          string   `json:"id"`
	Topic       [16]byte `json:"topic"`
	Incarnation uint64   `json:"incarnation"`
	// Settings is Topic.Settings of the table's owner.
	Settings string `json:"settings"`
	// Urgent means that a reader waits, so the work gets a higher priority.
	Urgent bool `json:"urgent,omitempty"`
	// User is the last one who has asked for work on the table, if any. Users take turns.
	User string `json:"user,omitempty"`

	Table         translate.Target  `json:"table"`
	Dead          *translate.Target `json:"dead,omitempty"`
	Ranges        []TaskRange       `json:"ranges,omitempty"`
	RangeBytesMax int64             `json:"range_bytes_max,omitempty"`
	Merge         *TaskMerge        `json:"merge,omitempty"`
}

// TaskRange is a translate.Range of a Task.
type TaskRange struct {
	Partition int32         `json:"partition"`
	From      record.Offset `json:"from"`
	To        record.Offset `json:"to"`
	Marked    record.Offset `json:"marked"`
}

// TaskMerge is the translate.MergeRequest of a Task.
type TaskMerge struct {
	Schemas []*ice.Schema         `json:"schemas"`
	Files   []translate.MergeFile `json:"files"`
	Final   bool                  `json:"final,omitempty"`
	// First is a manifest entry for the first file. It carries the partition values with their types.
	First []byte `json:"first"`
}

// Output is the result of a Task. No snapshot refers to its files.
type Output struct {
	Task string `json:"task"` // its ID
	// Files and DeadFiles are manifest entries in Avro.
	Files     [][]byte `json:"files,omitempty"`
	DeadFiles [][]byte `json:"dead_files,omitempty"`
	// Done has one element for each range. NeedsColumns means that one of them ends before a value for
	// which the table lacks columns.
	Done         []translate.RangeResult `json:"done,omitempty"`
	NeedsColumns bool                    `json:"needs_columns,omitempty"`
	// Sources and Schemas are those of translate.Merged.
	Sources []string       `json:"sources,omitempty"`
	Schemas map[string]int `json:"schemas,omitempty"`
}

// TaskRunner runs the tasks of one table on any broker. It keeps no state, and uses no catalog.
type TaskRunner struct {
	// Owner and Topic are what this broker knows of the topic.
	Owner snapshot.Owner
	Topic Topic
	// Source returns a partition as this broker reads it.
	Source func(partition int32) translate.Source
	// Translate needs no Name.
	Translate translate.Config
	Random    func() uint64
}

// Run writes the files of a task. After an error, those that it has written are orphans.
func (w TaskRunner) Run(ctx context.Context, task *Task) (Output, error) {
	if (snapshot.Owner{Topic: task.Topic, Incarnation: task.Incarnation}) != w.Owner || task.Settings != w.Topic.Settings {
		return Output{}, fmt.Errorf("the task is for another incarnation or other properties of topic %s than this broker has", w.Owner.Topic)
	}
	w.Translate.Name = func() string { return snapshot.RandomName(w.Random) }
	run, files := w.translate, w.Translate.FS.NewBatch()
	if task.Merge != nil {
		run = w.merge
	}
	out, err := run(files.Context(ctx), task)
	if err != nil {
		return Output{}, err
	}
	return out, files.Flush(ctx)
}

func (w TaskRunner) translate(ctx context.Context, task *Task) (Output, error) {
	request := translate.Request{Table: task.Table, Dead: task.Dead, Mode: w.Topic.Mode, Invalid: w.Topic.Invalid, RangeBytesMax: task.RangeBytesMax}
	for _, r := range task.Ranges {
		request.Ranges = append(request.Ranges, translate.Range{Source: w.Source(r.Partition), From: r.From, To: r.To, Marked: r.Marked})
	}
	result, err := w.Topic.executor().Translate(ctx, w.Translate, request, nil)
	if err != nil {
		return Output{}, err
	}
	out := Output{Task: task.ID, Done: result.Done, NeedsColumns: len(result.Wanted) > 0}
	if out.Files, err = encodeFiles(&task.Table, result.Files...); err == nil {
		out.DeadFiles, err = encodeFiles(task.Dead, result.DeadFiles...)
	}
	return out, err
}

func (w TaskRunner) merge(ctx context.Context, task *Task) (Output, error) {
	first, err := decodeFiles(&task.Table, task.Merge.First)
	if err != nil {
		return Output{}, err
	}
	merged, err := w.Topic.executor().Merge(ctx, w.Translate, translate.MergeRequest{Schemas: task.Merge.Schemas, Spec: task.Table.Spec,
		Partition: first[0].Partition(), Location: task.Table.Location, Files: task.Merge.Files, Final: task.Merge.Final})
	out := Output{Task: task.ID, Sources: merged.Sources, Schemas: merged.Schemas}
	if err == nil && merged.File != nil {
		out.Files, err = encodeFiles(&task.Table, merged.File)
	}
	return out, err
}

func encodeFiles(table *translate.Target, files ...ice.DataFile) (entries [][]byte, _ error) {
	for _, f := range files {
		entry, err := codec.EncodeDataFile(f, table.Spec, table.Schema, taskFormat)
		if err != nil {
			return nil, fmt.Errorf("encode the entry of %s: %w", f.FilePath(), err)
		}
		entries = append(entries, entry)
	}
	return entries, nil
}

// decodeFiles also checks that the files are in the table's folder.
func decodeFiles(table *translate.Target, entries ...[]byte) (files []ice.DataFile, _ error) {
	for _, entry := range entries {
		f, err := codec.DecodeDataFile(entry, table.Spec, table.Schema, taskFormat)
		if err != nil {
			return nil, fmt.Errorf("decode the entry of a data file: %w", err)
		}
		if !snapshot.Wrote(table.Location, f.FilePath()) {
			return nil, fmt.Errorf("%s is no data file of the table at %s", f.FilePath(), table.Location)
		}
		files = append(files, f)
	}
	return files, nil
}

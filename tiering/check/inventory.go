package check

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"tidewater/internal/objstore"
	"tidewater/internal/observe/progress"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Kind is what objects are stored for.
type Kind string

// The kinds of objects.
const (
	// Log are segments, indexes, pages and manifests.
	Log Kind = "log"
	// Table are the data and metadata files of Iceberg tables, with dead letters.
	Table Kind = "table"
	// Tails are the tail objects that hold the newest records of all topics.
	Tails Kind = "tails"
	// Metadata are the cluster's own objects, and those of the catalog.
	Metadata Kind = "metadata"
	// History are the restore points, and the cluster metadata that they name.
	History Kind = "history"
	// Deleting are retired objects and those of deleted topics, which wait for their grace period.
	Deleting Kind = "deleting"
	// Unmounted are the objects of topics that the cluster has unmounted. They belong to the cluster
	// that mounts the topic.
	Unmounted Kind = "unmounted"
	// Unused are objects that the cluster neither reads nor deletes: those of topics that it does not
	// have or tier, and the manifests, tails and metadata of other incarnations.
	Unused Kind = "unused"
	// Other are objects with keys that Tidewater does not write.
	Other Kind = "other"
)

// Row counts the objects of one kind and one topic.
type Row struct {
	// Topic is empty for objects that belong to no single topic.
	Topic          string
	Kind           Kind
	Objects, Bytes int64
	// BilledBytes counts each object with at least Prices.ObjectBytesMin.
	BilledBytes int64
}

// inventory is one run of Inventory.
type inventory struct {
	Config
	layout  manifest.Layout
	root    string                    // the prefix of all keys of the cluster
	tiered  map[record.TopicID]string // names
	deleted map[record.TopicID]bool   // marked in the bucket
	tables  map[string]record.TopicID // by folder
	// unmounted are the topics with an offer.
	unmounted map[record.TopicID]bool

	// The list is sorted, so the objects of a partition or a series follow each other. folder is the
	// current one. retired are its retired keys, and liveTail is the key of its first tail object that
	// is not retired.
	folder   string
	retired  map[string]bool
	liveTail string
}

// Inventory counts all objects of a cluster. It lists them once, and reads the newest manifest of
// each partition. The rows are sorted by topic and kind, with those of no topic last.
func Inventory(ctx context.Context, cfg Config, prices Prices) ([]Row, error) {
	v := &inventory{Config: cfg, tiered: map[record.TopicID]string{}, deleted: map[record.TopicID]bool{}}
	if err := v.load(ctx); err != nil {
		return nil, err
	}
	rows := map[Row]Row{} // by topic and kind
	// A store does not say how many objects it has, so there is no total.
	step := progress.Step{What: "counting objects"}
	err := each(ctx, v.Store, v.root, func(o objstore.Info) error {
		step.Done++
		progress.Report(ctx, step)
		topic, kind, err := v.classify(ctx, o.Key)
		key := Row{Topic: topic, Kind: kind}
		r := rows[key]
		rows[key] = Row{topic, kind, r.Objects + 1, r.Bytes + o.Size, r.BilledBytes + max(o.Size, prices.ObjectBytesMin)}
		return err
	})
	if err != nil {
		return nil, err
	}
	order := []Kind{Log, Table, Tails, Metadata, History, Deleting, Unmounted, Unused, Other}
	return slices.SortedFunc(maps.Values(rows), func(a, b Row) int {
		// '~' is above every character of a topic's name.
		return cmp.Or(cmp.Compare(cmp.Or(a.Topic, "~"), cmp.Or(b.Topic, "~")), cmp.Compare(slices.Index(order, a.Kind), slices.Index(order, b.Kind)))
	}), nil
}

// load reads which topics and tables exist.
func (v *inventory) load(ctx context.Context) (err error) {
	if v.layout, err = v.Source(ctx); err != nil {
		return err
	}
	v.root = strings.TrimSuffix(v.layout.RootPrefix(), "root/")
	topics, blob, err := v.topics(ctx, v.layout)
	if err != nil {
		return err
	}
	for _, t := range topics.Tiered {
		v.tiered[t.ID] = t.Name
	}
	if v.Tables != nil {
		if v.tables, err = v.Tables(ctx, v.layout, blob); err != nil {
			return err
		}
	}
	v.unmounted = map[record.TopicID]bool{}
	offers := v.layout.UnmountedPrefix()
	err = each(ctx, v.Store, offers, func(o objstore.Info) error {
		folder, _, _ := strings.Cut(o.Key[len(offers):], "/")
		if _, id, ok := parseTopicFolder(folder); ok {
			v.unmounted[id] = true
		}
		return nil
	})
	if err != nil {
		return err
	}
	marks := v.layout.DeletedPrefix()
	return each(ctx, v.Store, marks, func(o objstore.Info) error {
		if _, id, ok := parseTopicFolder(o.Key[len(marks):]); ok {
			v.deleted[id] = true
		}
		return nil
	})
}

// classify returns the row of a key. The layout is in docs/formats/bucket.md.
func (v *inventory) classify(ctx context.Context, key string) (topic string, _ Kind, _ error) {
	top, rest, _ := strings.Cut(key[len(v.root):], "/")
	folder, rest, _ := strings.Cut(rest, "/")
	switch {
	case top == "root", top == "unmounted", top == "origins", top == "warehouse" && (folder == "catalog" || folder == ".purge"):
		return "", Metadata, nil
	case top == "warehouse":
		for i := range len(key) {
			if key[i] != '/' {
				continue
			}
			if id, ok := v.tables[key[:i+1]]; ok {
				return v.tiered[id], Table, nil
			}
		}
		return "", Table, nil
	}
	incarnation, err := strconv.ParseUint(top, 10, 32)
	if err != nil {
		return "", Other, nil
	}
	if name, id, ok := parseTopicFolder(folder); ok {
		kind, err := v.classifyLog(ctx, key, uint32(incarnation), manifest.Dir{Layout: v.layout, Topic: name, ID: record.PartitionID{Topic: id}}, rest)
		return cmp.Or(v.tiered[id], name), kind, err // the folder has only the start of a long name
	}
	switch {
	case slices.Contains([]string{"handover", "handover-answers", "fork", "losses", "aborted"}, folder):
		// These describe the change from one incarnation to the next, so earlier ones count, too.
		return "", Metadata, nil
	case folder == "history":
		return "", History, nil
	case !slices.Contains([]string{"tail", "meta", "cut", "series", "deleted", "deleting", "unmounting"}, folder):
		return "", Other, nil
	case uint32(incarnation) != v.layout.Incarnation:
		return "", Unused, nil
	case folder == "tail":
		kind, err := v.classifyTail(ctx, key, rest)
		return "", kind, err
	}
	return "", Metadata, nil
}

// classifyLog returns the kind of an object in a topic's folder. rest is its key below that folder.
func (v *inventory) classifyLog(ctx context.Context, key string, incarnation uint32, dir manifest.Dir, rest string) (Kind, error) {
	number, name, _ := strings.Cut(rest, "/")
	partition, err := strconv.ParseInt(number, 10, 32)
	switch {
	case v.unmounted[dir.ID.Topic]:
		return Unmounted, nil
	case number == "start", number == "left-out", number == "begins-empty":
		return Metadata, nil
	case err != nil:
		return Other, nil
	case incarnation > v.layout.Incarnation, incarnation < v.layout.Incarnation && strings.HasPrefix(name, "manifest/"):
		return Unused, nil
	case v.deleted[dir.ID.Topic]:
		return Deleting, nil
	case v.tiered[dir.ID.Topic] == "":
		return Unused, nil
	}
	// The current incarnation's manifest also retires the objects of earlier ones.
	dir.ID.Partition = int32(partition)
	if folder := key[:len(key)-len(name)]; folder != v.folder {
		v.folder, v.retired = folder, map[string]bool{}
		r := manifest.NewReader(v.Store, dir)
		switch err := r.Load(ctx); {
		case err == nil:
			for _, x := range r.Current().Retired {
				v.retired[x.Key] = true
			}
		// Without a sound manifest nothing is deleted. Check reports a damaged one.
		case !errors.Is(err, objstore.ErrNotFound) && !errors.Is(err, manifest.ErrCorrupt):
			return Log, err
		}
	}
	if v.retired[key] {
		return Deleting, nil
	}
	return Log, nil
}

// classifyTail returns the kind of an object of a tail series. rest is its key below "tail/".
func (v *inventory) classifyTail(ctx context.Context, key, rest string) (Kind, error) {
	name, _, _ := strings.Cut(rest, "/")
	series, err := manifest.ParseSeries(name)
	if err != nil {
		return Other, nil
	}
	if folder := v.layout.TailPrefix(series); folder != v.folder {
		first, err := manifest.FirstLiveTail(ctx, v.Store, v.layout, series)
		if err != nil && !errors.Is(err, manifest.ErrCorrupt) {
			return Tails, err
		}
		v.folder, v.liveTail = folder, v.layout.Tail(series, first)
	}
	// Tail manifests sort after all tail objects.
	if key < v.liveTail {
		return Deleting, nil
	}
	return Tails, nil
}

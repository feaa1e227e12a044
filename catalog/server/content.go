package server

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"unicode"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
)

// What one user writes into a table must not configure the engine of another user. PyIceberg takes
// addresses, signers and classes from a table's properties, and engines open any path in its
// metadata. So a catalog with Config.Secured has two rules:
//
//	properties   it stores and returns only those of known, harmless kinds
//	paths        manifest lists and statistics are in the table's own folder
//
// The first rule also binds administrators, because a metadata file does not say who wrote it.

// harmlessProperties name no address, class or credential. A star stands for any rest of a name.
var harmlessProperties = []string{
	// Descriptions.
	"comment", "description", "owner", "created-at", "created_at", "created-by", "created_by", "table_type", "user.*",
	// Iceberg's own (its page "Configuration").
	"format-version", "gc.enabled", "schema.name-mapping.default", "identifier-fields.rely", "engine.hive.enabled", "engine.hive.lock-enabled",
	"commit.manifest.*", "commit.manifest-merge.*", "commit.retry.*", "commit.status-check.*", "compatibility.*", "history.expire.*",
	"read.split.*", "read.orc.*", "read.parquet.*", "read.data-planning-mode", "read.delete-planning-mode",
	"write.avro.*", "write.orc.*", "write.parquet.*", "write.delete.*", "write.merge.*", "write.update.*", "write.spark.*", "write.summary.*",
	"write.format.default", "write.distribution-mode", "write.target-file-size-bytes", "write.upsert.enabled", "write.wap.enabled",
	"write.manifest.*", "write.manifest-lists.enabled", "write.object-storage.enabled", "write.object-storage.partitioned-paths",
	"write.metadata.compression-codec", "write.metadata.metrics.*", "write.metadata.previous-versions-max", deleteAfterCommit,
	// Those of single engines.
	"flink.max-continuous-empty-commits", "trino.stats.*", reservedPrefix + "*",
}

// folderProperties tell writers where to put files. They are harmless inside the table's folder.
var folderProperties = []string{"write.data.path", "write.metadata.path"}

// contentPolicy applies both rules.
type contentPolicy struct{ cfg *Config }

// allows reports whether a table at this location may have a property.
func (p contentPolicy) allows(location, name, value string) bool {
	matches := func(pattern string) bool {
		prefix, open := strings.CutSuffix(pattern, "*")
		return name == pattern || open && strings.HasPrefix(name, prefix)
	}
	return !p.cfg.Secured || slices.ContainsFunc(harmlessProperties, matches) || slices.ContainsFunc(p.cfg.MoreProperties, matches) ||
		slices.Contains(folderProperties, name) && p.inside(location, value)
}

// inside reports whether all engines take uri for a place in the folder at location.
func (p contentPolicy) inside(location, uri string) bool {
	folder, errFolder := p.cfg.key(strings.TrimSuffix(location, "/"))
	key, errKey := p.cfg.key(uri)
	rest, ok := strings.CutPrefix(key+"/", folder+"/")
	// DuckDB takes an endpoint from the text after "?", and some engines decode "%2e%2e".
	return errFolder == nil && errKey == nil && ok && !strings.ContainsAny(rest, `?#%*\`) && !strings.ContainsFunc(rest, unicode.IsControl)
}

// checkProperties refuses new and changed properties that are not allowed.
func (p contentPolicy) checkProperties(location string, before, after iceberg.Properties) error {
	for name, value := range after {
		switch old, had := before[name]; {
		case had && old == value, p.allows(location, name, value):
		case slices.Contains(folderProperties, name):
			return fmt.Errorf("%w: the table property %s names a place outside the table's folder: leave it out", catalog.ErrDenied, name)
		default:
			return fmt.Errorf("%w: the table property %.100q could configure the engines of other users: leave it out, begin its name with \"user.\", "+
				"or add it to the brokers' setting catalog-table-properties", catalog.ErrDenied, name)
		}
	}
	return nil
}

// check refuses a commit that breaks a rule. before is nil for a new table.
func (p contentPolicy) check(r *http.Request, before, after table.Metadata) error {
	if !p.cfg.Secured {
		return nil
	}
	var properties iceberg.Properties
	var known map[string]bool
	if before != nil {
		properties, known = before.Properties(), pathsOf(before)
	}
	if err := p.checkProperties(after.Location(), properties, after.Properties()); err != nil || may(r, AnyFile, Target{}) == nil {
		return err
	}
	for uri := range pathsOf(after) {
		// A commit that moves the table may have written its files before the move.
		if !known[uri] && !p.inside(after.Location(), uri) && (before == nil || !p.inside(before.Location(), uri)) {
			return fmt.Errorf("%w: %.300q is no plain path in the table's folder %.1024s: load the table again, and write its files there",
				catalog.ErrDenied, uri, after.Location())
		}
	}
	return nil
}

// pathsOf returns the files that a client can name in metadata.
func pathsOf(m table.Metadata) map[string]bool {
	paths := map[string]bool{}
	for _, snapshot := range m.Snapshots() {
		paths[snapshot.ManifestList] = true
		for _, manifest := range snapshot.ManifestLocations { // format version 1
			paths[manifest] = true
		}
	}
	for file := range m.Statistics() {
		paths[file.StatisticsPath] = true
	}
	for file := range m.PartitionStatistics() {
		paths[file.StatisticsPath] = true
	}
	return paths
}

// shown returns the properties that clients get. A table can have others if it is older than the
// cluster's security, was registered, or has a writer with a key for the bucket.
func (p contentPolicy) shown(m table.Metadata) iceberg.Properties {
	shown := iceberg.Properties{}
	maps.Copy(shown, m.Properties())
	maps.DeleteFunc(shown, func(name, value string) bool { return !p.allows(m.Location(), name, value) })
	return shown
}

// encode returns a table's metadata for a client. replaced has other values for some fields; nil
// removes a field.
func (p contentPolicy) encode(ctx context.Context, e *entry, replaced map[string]any) (raw json.RawMessage, err error) {
	// A commit has had its effect by now, so the wait cannot fail.
	_ = reservationOf(ctx).decodeInTurn(context.WithoutCancel(ctx), func() { raw, err = p.marshal(e, replaced) })
	return raw, err
}

func (p contentPolicy) marshal(e *entry, replaced map[string]any) (raw json.RawMessage, err error) {
	if raw = e.raw; raw == nil { // a staged table has no file yet
		raw, err = json.Marshal(e.metadata)
	}
	if err != nil || len(replaced) == 0 && !p.cfg.Secured {
		return raw, err
	}
	var stored map[string]json.RawMessage
	if err := json.Unmarshal(raw, &stored); err != nil {
		return nil, fmt.Errorf("read metadata %s: %w", e.record.Metadata, err)
	}
	fields := map[string]any{}
	for name, value := range stored {
		fields[name] = value
	}
	// The properties are never copied as text: an engine may parse an odd file in another way.
	fields["properties"] = p.shown(e.metadata)
	maps.Copy(fields, replaced)
	maps.DeleteFunc(fields, func(_ string, value any) bool { return value == nil })
	return json.Marshal(fields)
}

// checkNamespace refuses a location for a namespace other than its own folder, unless the client
// may use any file. Trino creates the tables of all its users there.
func (p contentPolicy) checkNamespace(r *http.Request, n catalog.Namespace, properties map[string]string) error {
	location, set := properties["location"]
	if !set || !p.cfg.Secured || may(r, AnyFile, Target{}) == nil {
		return nil
	}
	home, err := locationPolicy(p).home(r.Context(), n)
	if err == nil && strings.TrimSuffix(location, "/") != p.cfg.uri(home) {
		err = fmt.Errorf("%w: the location of this namespace is %s: leave it out, or log in as a user that may alter the cluster",
			catalog.ErrDenied, p.cfg.uri(home))
	}
	return err
}

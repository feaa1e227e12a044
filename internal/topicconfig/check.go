package topicconfig

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"tidewater/internal/tablename"
)

// check finds what is wrong between properties that are right one by one.
func check(s *Settings, props map[string]string) []Fault {
	var faults []Fault
	add := func(name, reason, allowed string) {
		faults = append(faults, Fault{Name: name, Value: props[name], Reason: reason, Allowed: allowed})
	}
	if s.MinCompactionLag > s.MaxCompactionLag {
		add("min.compaction.lag.ms", "is above max.compaction.lag.ms", "at most max.compaction.lag.ms")
	}
	if s.Tiered {
		checkTiered(s, add)
		checkCopy(*s, add)
	}
	checkIceberg(s, add)
	return faults
}

func checkTiered(s *Settings, add func(name, reason, allowed string)) {
	if s.CleanupCompact {
		checkTieredCompaction(s, add)
	}
	if exceeds(int64(s.LocalRetention), int64(s.Retention)) {
		add("local.retention.ms", "is longer than retention.ms", "-2 or at most retention.ms")
	}
	if exceeds(s.LocalRetentionBytes, s.RetentionBytes) {
		add("local.retention.bytes", "is larger than retention.bytes", "-2 or at most retention.bytes")
	}
}

// exceeds reports whether a local bound is above the total one.
func exceeds(local, total int64) bool {
	if local == sameAsTotal || total == Unlimited {
		return false
	}
	return local == Unlimited || local > total
}

func checkIceberg(s *Settings, add func(name, reason, allowed string)) {
	if !s.Iceberg.On() {
		return
	}
	checkCatalogs(&s.Iceberg, add)
	const mode = TableMode
	if !s.Tiered && s.ReadReplica == "" {
		add(mode, "a table is fed from what the bucket holds, so its topic must be tiered", "any, with remote.storage.enable=true")
	}
	if s.ReadReplica != "" {
		add(mode, "a read replica's table belongs to the source cluster", string(ModeDisabled))
	}
	if s.CleanupCompact && s.Iceberg.UpsertName() == "" {
		add("cleanup.policy", "a topic with a table can be compacted only if the table has one row per key", "delete, or compact with "+TableUpsert)
	}
	if s.Iceberg.Mode.needsJSONSchema() && s.Iceberg.JSONSchema == "" {
		name := string(s.Iceberg.Mode)
		add(mode, "mode "+name+" needs the values' JSON Schema in tidewater.iceberg.json.schema", name+", with tidewater.iceberg.json.schema")
	}
}

// CheckChange finds what is wrong with going from one state to another of an
// existing topic, when both are right by themselves.
func CheckChange(old, now Settings) []Fault {
	var faults []Fault
	if old.Tiered && !now.Tiered && !now.RemoteDeleteOnDisable {
		faults = append(faults, Fault{Name: "remote.storage.enable", Value: "false",
			Reason:  "switching tiering off gives up the records that are only in the bucket",
			Allowed: "true, or false with remote.log.delete.on.disable=true"})
	}
	if old.ReadReplica != now.ReadReplica {
		faults = append(faults, notFollowed(now.ReadReplica, quoteOrEmpty(old.ReadReplica)))
	}
	// A topic with an invalid namespace has no table yet, and needs another namespace.
	sameTable := old.Iceberg.On() && now.Iceberg.On() && old.Iceberg.Catalog == now.Iceberg.Catalog
	if sameTable && old.Iceberg.Namespace != now.Iceberg.Namespace && old.Iceberg.checkNamespace() == nil {
		faults = append(faults, Fault{Name: "tidewater.iceberg.namespace", Value: now.Iceberg.Namespace,
			Reason: "is fixed while the topic has a table", Allowed: old.Iceberg.Namespace})
	}
	if old.Iceberg.Publish != "" && now.Iceberg.Publish != old.Iceberg.Publish && !now.Iceberg.On() {
		faults = append(faults, Fault{Name: TablePublish, Value: now.Iceberg.Publish, Allowed: old.Iceberg.Publish + ", until the table is on",
			Reason: "the broker can remove a table from Glue only while the topic has one: change this property first, and the mode afterwards"})
	}
	return slices.Concat(faults, CheckTable(old, now), CheckMasks(old, now))
}

// maskNamesMax limits the names in all paths of a topic's masks. A name takes 2 bytes in the
// property, and 16 in each parsed copy.
const maskNamesMax = 8 * MasksMax

// CheckMasks refuses masks that take too much memory. old is the zero value for a new topic. A
// topic keeps the masks that it has, so Parse does not check this rule.
func CheckMasks(old, now Settings) []Fault {
	names := func(masks []Mask) (n int) {
		for _, m := range masks {
			n += len(m.Path)
		}
		return n
	}
	if n := names(now.Policy.Masks); n > max(maskNamesMax, names(old.Policy.Masks)) {
		return []Fault{{Name: PolicyMasks, Reason: fmt.Sprintf("its paths have %d names together, and %d are the limit: use fewer masks", n, maskNamesMax)}}
	}
	return nil
}

// CheckTable finds why no table can be made with the settings that a topic gets. old is the zero
// value for a new topic. A topic that comes from the bucket has not passed this check. Its faults
// must not block other changes, so Parse does not check these rules.
func CheckTable(old, now Settings) []Fault {
	faults := append(checkJSONSchema(old, now), checkUnused(&old.Iceberg, &now.Iceberg)...)
	chosen := old.Iceberg.Namespace != now.Iceberg.Namespace || now.Iceberg.On() && !old.Iceberg.On()
	if err := now.Iceberg.checkNamespace(); chosen && err != nil {
		faults = append(faults, Fault{Name: "tidewater.iceberg.namespace", Value: now.Iceberg.Namespace, Reason: err.Error(), Allowed: namespaceAllowed})
	}
	return faults
}

// checkUnused refuses a new value for a property that the table's mode does not read. An old value
// may stay, so that an operator can change the mode for a while.
func checkUnused(old, now *Iceberg) (faults []Fault) {
	if !now.On() {
		return nil
	}
	reason := "has no effect in mode " + string(now.Mode)
	if now.JSONSchema != "" && now.JSONSchema != old.JSONSchema && !now.usesJSONSchema() {
		faults = append(faults, Fault{Name: "tidewater.iceberg.json.schema", Value: now.JSONSchema, Reason: reason,
			Allowed: "no value, or a schema with the mode auto or json"})
	}
	if now.KeyFields && !old.KeyFields && now.Mode != ModeAuto {
		faults = append(faults, Fault{Name: TableKeyFields, Value: "true", Reason: reason, Allowed: "false, or true with the mode auto"})
	}
	return faults
}

var namespaceAllowed = fmt.Sprintf("up to %d names of letters, digits, _ and -, with dots between them; %d bytes each and %d in all",
	tablename.LevelsMax, tablename.LevelBytesMax, tablename.NewBytesMax)

func (i Iceberg) checkNamespace() error {
	return tablename.CheckNewNamespace(strings.Split(i.Namespace, "."))
}

// checkJSONSchema finds what is wrong with the values' JSON Schema when a topic gets another one:
// no table can be made of it. A topic that has such a schema from before can still be changed
// otherwise.
func checkJSONSchema(old, now Settings) []Fault {
	same := old.Iceberg.usesJSONSchema() && old.Iceberg.JSONSchema == now.Iceberg.JSONSchema
	if !now.Iceberg.usesJSONSchema() || same {
		return nil
	}
	var root map[string]json.RawMessage
	_ = json.Unmarshal([]byte(now.Iceberg.JSONSchema), &root) // jsonObject checked it
	for _, key := range []string{"properties", "$ref", "allOf", "oneOf", "anyOf"} {
		if _, ok := root[key]; ok {
			return nil
		}
	}
	return []Fault{{Name: "tidewater.iceberg.json.schema", Value: now.Iceberg.JSONSchema,
		Reason: "describes no object with properties, of which the table's columns are made", Allowed: "a JSON Schema with properties"}}
}

// CheckOwn checks the settings of a topic that is not a copy of another cluster's topic. Such a
// topic must not follow a bucket, because no broker would serve it.
func CheckOwn(s Settings) []Fault {
	if s.ReadReplica == "" {
		return nil
	}
	return []Fault{notFollowed(s.ReadReplica, quoteOrEmpty(""))}
}

func notFollowed(value, allowed string) Fault {
	return Fault{Name: "tidewater.readreplica", Value: value, Allowed: allowed,
		Reason: "is set by read replicas alone, which make the topics of the cluster that they follow: to serve a bucket read-only start 'tidewater replica'"}
}

func quoteOrEmpty(s string) string {
	if s == "" {
		return "no value"
	}
	return s
}

// reason says why a single value is refused, in the most helpful way known.
func reason(d Definition, value string) string {
	if d.Name == "tidewater.iceberg.mode" && strings.HasPrefix(value, "value_schema_latest") {
		return "the mode that takes the newest schema of a subject is not built yet"
	}
	if err := policyReason(d.Name, value); err != nil {
		return err.Error()
	}
	if d.Name == "tidewater.iceberg.json.schema" {
		return "is not a JSON object"
	}
	return "is not a valid " + d.Type.String() + " for this property"
}

// jsonObject reports whether v is one JSON object.
func jsonObject(v string) bool {
	return strings.HasPrefix(strings.TrimSpace(v), "{") && json.Valid([]byte(v))
}

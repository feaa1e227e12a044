package link

import (
	"fmt"
	"maps"
	"slices"

	"tidewater/broker/cluster"
	"tidewater/internal/topicconfig"
)

// requiredProperties decide which records a topic keeps. With this cluster's defaults in their
// place, a mirror could delete what the source keeps.
var requiredProperties = []string{"cleanup.policy", "retention.ms", "retention.bytes"}

// copiedProperties are those that follow the source.
var copiedProperties = slices.Concat(requiredProperties, []string{
	"delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms", "min.cleanable.dirty.ratio", "segment.ms", "segment.bytes",
	"message.timestamp.type", "message.timestamp.before.max.ms", "message.timestamp.after.max.ms", "compression.type", "max.message.bytes",
})

// propertyBytesMax is above the length of any valid value of these properties.
const propertyBytesMax = 32

// wantedProperties returns the properties that a link gives a topic with these at the source.
func wantedProperties(l *cluster.Link, atSource map[string]string) map[string]string {
	wanted := topicconfig.Merge(nil, atSource)
	// The cutover of another link, or one that a restore has lost, must not block this topic.
	if wanted["max.message.bytes"] == "78" {
		delete(wanted, "max.message.bytes")
		delete(wanted, "compression.type")
	}
	if l.KeepsHistory() {
		wanted["remote.storage.enable"], wanted["retention.ms"], wanted["retention.bytes"] = "true", "-1", "-1"
	}
	if l.Table {
		wanted[topicconfig.TableMode] = string(topicconfig.ModeAuto)
	}
	maps.Copy(wanted, l.Configs)
	if l.Table && wanted[topicconfig.TableUpsert] == "" && slices.Contains(topicconfig.SplitList(wanted["cleanup.policy"]), "compact") {
		wanted[topicconfig.TableUpsert] = string(topicconfig.UpsertKey)
	}
	return wanted
}

// dropInvalid removes the values that only the source accepts, and checks that the required
// properties are left.
func dropInvalid(wanted map[string]string) error {
	_, faults := topicconfig.Parse(wanted)
	for _, f := range faults {
		if slices.Contains(copiedProperties, f.Name) {
			delete(wanted, f.Name)
		}
	}
	for _, name := range requiredProperties {
		if _, ok := wanted[name]; !ok {
			return fmt.Errorf("the source reports no %s that is valid here: give the link one with --config", name)
		}
	}
	return nil
}

// changedProperties returns the wanted properties that a topic must get. A value other than the
// one that the link has copied is a local change, which wins until a user unsets it.
func changedProperties(own, copied, wanted map[string]string) map[string]string {
	changed := map[string]string{}
	for name, value := range wanted {
		if now, set := own[name]; !set || now == copied[name] && now != value {
			changed[name] = value
		}
	}
	return changed
}

package offline

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/recovery/restored"
	"tidewater/tiering/manifest"
)

// A transform commits its output and its position in one transaction, and a restore keeps or aborts
// a transaction as a whole. So a restored transform usually just continues. If the restore cannot
// promise that, the transform must not run before a person has looked at it: it would leave a gap
// in its output, or write records twice.

// tornPartsMax limits the partitions that the cause of a held transform names.
const tornPartsMax = 4

// holdTransforms stops such transforms in the restored metadata. It returns the metadata, and the
// cause for each transform that the restore has stopped.
func holdTransforms(metadata []byte, found *restored.Cluster) ([]byte, map[string]string, error) {
	v, err := cluster.DecodeView(metadata)
	if err != nil {
		return nil, nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	causes := map[string]string{}
	for _, t := range v.Transforms() {
		if cause := doubt(v, t, found); cause != "" {
			causes[t.Name] = fmt.Sprintf("after a restore, %s. Compare the output with the input, then run 'tidewater transform resume %s', "+
				"with --from to read input again", cause, t.Name)
		}
	}
	if len(causes) > 0 {
		metadata = v.WithHeldTransforms(causes).EncodeWithSecrets()
	}
	for _, t := range v.Transforms() {
		if t.EnvLost && causes[t.Name] == "" { // it is not held, because a deploy may start it
			causes[t.Name] = cluster.CauseEnvLost
		}
	}
	return metadata, causes, nil
}

// doubt returns why a transform's output may not match its position, or "".
func doubt(v *cluster.View, t *cluster.Transform, found *restored.Cluster) string {
	// The plan does not say whose transaction is torn. Any one in a partition that the transform
	// writes may be its own.
	var torn []string
	for _, x := range found.Plan.Lost {
		if writes(v, t, x) && len(torn) < tornPartsMax {
			torn = append(torn, fmt.Sprintf("%s-%d from offset %d", x.Topic, x.Partition, x.Missing))
		}
	}
	if len(torn) > 0 {
		return "a committed transaction may lack records in " + strings.Join(torn, ", ")
	}
	for _, ref := range append(slices.Clip(t.Written()), t.Input) {
		if topic := v.Topic(ref.ID); topic != nil && (!topic.OwnSettings().Tiered || topic.OwnSettings().CopyDisabled) {
			return fmt.Sprintf("topic %s lacks the records that were not copied to the bucket", ref.Name)
		}
	}
	if found.Forgotten > 0 {
		return "transactions that committed up to " + time.UnixMilli(found.Forgotten).UTC().Format(time.RFC3339) + " may lack records"
	}
	return ""
}

// writes reports whether a transform's transactions can include the partition of x.
func writes(v *cluster.View, t *cluster.Transform, x manifest.LostPart) bool {
	if offsets := v.TopicByName(cluster.ConsumerOffsetsTopic); offsets != nil && x.Topic == offsets.Name {
		return x.Partition == record.KeyedPartition(t.Group(), int32(len(offsets.Partitions)))
	}
	return slices.ContainsFunc(t.Written(), func(ref cluster.TopicRef) bool { return ref.Name == x.Topic })
}

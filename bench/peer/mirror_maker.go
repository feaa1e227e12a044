package peer

import (
	"bytes"
	"context"
	"os/exec"
	"path/filepath"
)

// GatherWithMirrorMaker is Gather for the newest Kafka whose MirrorMaker 2 could be installed.
func GatherWithMirrorMaker(ctx context.Context, dir string) (*Kafka, error) {
	project := kafkaVersion.ReplaceAll(pom, []byte("<kafka.version>4.3.1</kafka.version>"))
	return gather(ctx, filepath.Join(dir, "mirror-maker"), bytes.ReplaceAll(project, []byte("kafka-tools"), []byte("connect-mirror")))
}

// MirrorMaker returns the command that copies the topics that match a pattern. Like a link, it
// copies each committed record once, and writes nothing to the source. That requires a REST server,
// which listens at rest. The properties go to a file in dir.
func (k *Kafka) MirrorMaker(dir, source, target, rest, pattern string) (*exec.Cmd, error) {
	lines := []string{
		"clusters=old,new", "old.bootstrap.servers=" + source, "new.bootstrap.servers=" + target,
		"old->new.enabled=true", "old->new.topics=" + pattern, "new->old.enabled=false",
		"replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
		"offset-syncs.topic.location=target", "sync.group.offsets.enabled=true",
		"new.exactly.once.source.support=enabled", "old.consumer.isolation.level=read_committed",
		"dedicated.mode.enable.internal.rest=true", "listeners=http://" + rest,
	}
	topics := []string{"", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "offset.storage.", "status.storage.", "config.storage."}
	for _, topic := range topics {
		lines = append(lines, topic+"replication.factor=1")
	}
	file := filepath.Join(dir, "mirror.properties")
	return k.command(heap, "WARN", "org.apache.kafka.connect.mirror.MirrorMaker", file, "--clusters", "new"), writeProperties(file, lines)
}

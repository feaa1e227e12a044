package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// AlterReplicaLogDirs (key 34): v1-v2.
//
// Behaviour decided:
//   - The answer says that a move was taken, as Kafka's does. It goes on in the
//     background, also after the next start; DescribeLogDirs tells how far it is.
//   - A later request for the same replica calls the move off: one that names the
//     directory where the replica is does no more than that.
//   - A directory of another broker, or one that is written in another way than
//     DescribeLogDirs does: LOG_DIR_NOT_FOUND. There is no name for "any".
//   - Without a replica here REPLICA_NOT_AVAILABLE; the directory is remembered for
//     one that comes before the next start, which is how a reassignment that names
//     directories gets there.
//
// Versions: v2 flexible.
func (s *Server) alterReplicaLogDirs(_ context.Context, r *request, m *kmsg.AlterReplicaLogDirsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.AlterReplicaLogDirsResponse)
	denied := r.needCluster(auth.Alter)
	at := map[string]int{}
	for _, d := range m.Dirs {
		for _, t := range d.Topics {
			i, ok := at[t.Topic]
			if !ok {
				i = len(resp.Topics)
				at[t.Topic] = i
				rt := kmsg.NewAlterReplicaLogDirsResponseTopic()
				rt.Topic = t.Topic
				resp.Topics = append(resp.Topics, rt)
			}
			for _, n := range t.Partitions {
				err := denied
				if err == nil {
					err = s.moveReplica(t.Topic, n, d.Dir)
				}
				rp := kmsg.NewAlterReplicaLogDirsResponseTopicPartition()
				rp.Partition = n
				rp.ErrorCode, _ = s.code(r, err)
				resp.Topics[i].Partitions = append(resp.Topics[i].Partitions, rp)
			}
		}
	}
	return resp
}

func (s *Server) moveReplica(topic string, partition int32, dir string) error {
	t, err := s.resolve(cutName(topic), record.TopicID{}, false)
	if err != nil {
		return err
	}
	if partition < 0 || int(partition) >= len(t.partitions) {
		return refuse(kerr.UnknownTopicOrPartition, fmt.Sprintf("topic %s has no partition %d", topic, partition))
	}
	if s.cfg.MoveReplica == nil {
		return logio.ErrNoLogDir
	}
	return s.cfg.MoveReplica(record.PartitionID{Topic: t.id, Partition: partition}, dir)
}

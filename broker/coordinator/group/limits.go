package group

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/guard"
)

// Limits of requests. A load does not apply them to the records in the log.
const (
	// idBytesMax limits the ids of new groups, members and instances. Many records repeat them.
	idBytesMax = 1 << 10
	// protocolNameBytesMax limits the type and the names of classic protocols. A group keeps them
	// after the member has left, as a part of groupBytes.
	protocolNameBytesMax = 255
	// protocolsMax limits the assignors of a member. Many steps of a rebalance pass over them.
	protocolsMax = 64
	// commitBytesMax limits the records of one commit, which are one batch. Kafka allows 1 MiB.
	commitBytesMax = 4 << 20
	// embeddedElementsMax limits the topics and partitions in a subscription or assignment of the
	// classic protocol that the coordinator decodes.
	embeddedElementsMax = 1 << 18
)

var errEmbeddedElements = fmt.Errorf("it names more than %d topics and partitions", embeddedElementsMax)

// checkIDs refuses a new member whose ids are too long.
func (c *core) checkIDs(groupID, memberID string, instance *string) *refusal {
	long := len(memberID) > idBytesMax || instance != nil && len(*instance) > idBytesMax
	if long && c.chargeOf(groupID, memberID) <= 0 {
		return refuse(kerr.InvalidRequest, "MemberId and InstanceId can have at most %d bytes. Use a shorter id.", idBytesMax)
	}
	return nil
}

// checkJoin checks a JoinGroup against the limits, and against the memory for members.
func (c *core) checkJoin(cl Client, req *kmsg.JoinGroupRequest) *refusal {
	long := func(p kmsg.JoinGroupRequestProtocol) bool { return len(p.Name) > protocolNameBytesMax }
	if len(req.ProtocolType) > protocolNameBytesMax || len(req.Protocols) > protocolsMax || slices.ContainsFunc(req.Protocols, long) {
		return refusalOf(kerr.InconsistentGroupProtocol.Code)
	}
	if no := c.checkIDs(req.Group, req.MemberID, req.InstanceID); no != nil {
		return no
	}
	return c.hasRoom(cl, req.Group, req.MemberID, req.InstanceID, protocolBytes(req.Protocols))
}

// offsetRecordBytes is about the size of an offset's record in a batch.
func offsetRecordBytes(groupID string, p topicPartition, metadata string) int {
	const fixedBytes = 48
	return fixedBytes + len(groupID) + len(p.topic) + len(metadata)
}

// firstBatch returns the first items whose records fill one batch, and the size of these records.
func firstBatch[T any](all []T, recordBytes func(T) int) (some []T, bytes int) {
	n := 0
	for ; n < min(len(all), tombstonesMax) && bytes < persistBytes; n++ {
		bytes += recordBytes(all[n])
	}
	return all[:n], bytes
}

// decodeSubscription decodes the metadata of a classic consumer. Its topics are sorted and unique.
func decodeSubscription(b []byte) (kmsg.ConsumerMemberMetadata, error) {
	said, err := readSubscription(b)
	said.Topics = uniqueNames(said.Topics)
	return said, err
}

// readSubscription is decodeSubscription without the sort, which takes most of its time.
func readSubscription(b []byte) (said kmsg.ConsumerMemberMetadata, err error) {
	if err = countSubscription(b).check(); err == nil {
		err = guard.Call(func() error { return said.ReadFrom(b) })
	}
	return said, err
}

// decodeAssignment decodes the assignment of a classic consumer.
func decodeAssignment(b []byte) (has kmsg.ConsumerMemberAssignment, err error) {
	if err = countAssignment(b).check(); err == nil {
		err = guard.Call(func() error { return has.ReadFrom(b) })
	}
	return has, err
}

// elementCounter checks the lists of a message before kmsg decodes it. kmsg allocates a whole list
// before it reads the first element.
type elementCounter struct {
	kbin.Reader
	elements int
}

func countSubscription(b []byte) *elementCounter {
	r := elementCounter{Reader: kbin.Reader{Src: b}}
	version := r.Int16()
	for n := r.count(); n > 0 && r.Ok(); n-- {
		r.Span(int(r.Int16()))
	}
	r.NullableBytes() // user data
	if version >= 1 {
		r.skipPartitions()
	}
	return &r
}

func countAssignment(b []byte) *elementCounter {
	r := elementCounter{Reader: kbin.Reader{Src: b}}
	r.Int16() // version
	r.skipPartitions()
	return &r
}

// count reads the length of a list. It returns 0 once there are too many elements.
func (r *elementCounter) count() int {
	n := max(int(r.ArrayLen()), 0)
	if r.elements += n; r.elements > embeddedElementsMax {
		return 0
	}
	return n
}

// skipPartitions skips a list of topics with their partitions.
func (r *elementCounter) skipPartitions() {
	for n := r.count(); n > 0 && r.Ok(); n-- {
		r.Span(int(r.Int16()))
		r.Span(4 * r.count())
	}
}

func (r *elementCounter) check() error {
	if r.elements > embeddedElementsMax {
		return errEmbeddedElements
	}
	return r.Complete()
}

// uniqueNames returns names sorted and without repetitions. The result keeps no capacity for the
// repetitions.
func uniqueNames(names []string) []string {
	return slices.Clone(slices.Compact(slices.Sorted(slices.Values(names))))
}

package manifest

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"

	"tidewater/internal/record"
)

// DefaultTenant is the tenant of a cluster that does not configure one.
const DefaultTenant = "default"

// Layout builds the keys of one incarnation of one cluster.
type Layout struct {
	Tenant      string
	ClusterID   [16]byte
	Incarnation uint32
}

// ClusterName formats a cluster id as it appears in keys and to Kafka clients: unpadded URL-safe
// base64.
func ClusterName(id [16]byte) string { return base64.RawURLEncoding.EncodeToString(id[:]) }

// ParseClusterName parses the output of ClusterName.
func ParseClusterName(s string) ([16]byte, error) {
	t, err := record.ParseTopicID(s)
	if err != nil {
		return [16]byte{}, fmt.Errorf("parse cluster id %q: want 22 characters of URL-safe base64", s)
	}
	return t, nil
}

// Header returns the header of this incarnation's objects.
func (l Layout) Header() Header {
	return Header{ClusterID: l.ClusterID, Incarnation: l.Incarnation, Tenant: l.tenant()}
}

// At returns the layout of another incarnation of the same cluster.
func (l Layout) At(incarnation uint32) Layout {
	l.Incarnation = incarnation
	return l
}

func (l Layout) tenant() string {
	if l.Tenant == "" {
		return DefaultTenant
	}
	return l.Tenant
}

func (l Layout) cluster() string { return l.tenant() + "/" + ClusterName(l.ClusterID) + "/" }

// Prefix returns the common prefix of the incarnation's keys.
func (l Layout) Prefix() string { return fmt.Sprintf("%s%08d/", l.cluster(), l.Incarnation) }

// RootPrefix and Root return the prefix and the keys of the objects that claim incarnations.
func (l Layout) RootPrefix() string { return l.cluster() + "root/" }
func (l Layout) Root(incarnation uint32) string {
	return fmt.Sprintf("%s%08d", l.RootPrefix(), incarnation)
}

// number formats n for a key. The padding makes keys sort in numeric order.
func number(n uint64) string { return fmt.Sprintf("%016d", n) }

// parseNumber parses the last path element of a key. It returns false if that is not a number.
func parseNumber(key string) (uint64, bool) {
	s := key[strings.LastIndexByte(key, '/')+1:]
	if len(s) != 16 {
		return 0, false
	}
	n, err := strconv.ParseUint(s, 10, 64)
	return n, err == nil
}

// MetadataPrefix and CutPrefix return the prefixes of the numbered metadata objects and cuts.
func (l Layout) MetadataPrefix() string { return l.Prefix() + "meta/" }
func (l Layout) CutPrefix() string      { return l.Prefix() + "cut/" }

// Metadata and Cut return the keys of metadata object n and cut n.
func (l Layout) Metadata(n uint64) string { return l.MetadataPrefix() + number(n) }
func (l Layout) Cut(n uint64) string      { return l.CutPrefix() + number(n) }

// Losses returns the key of the Losses object of the restore that created this incarnation.
func (l Layout) Losses() string { return l.Prefix() + "losses" }

// Series identifies one run of one broker process. Its tail objects are numbered from 1, and no
// other process writes to the series.
type Series struct {
	Node int32
	Boot uint32
}

func (s Series) String() string { return fmt.Sprintf("%d-%d", s.Node, s.Boot) }

// ParseSeries parses the output of Series.String.
func ParseSeries(text string) (Series, error) {
	node, boot, ok := strings.Cut(text, "-")
	n, err := strconv.ParseInt(node, 10, 32)
	b, err2 := strconv.ParseUint(boot, 10, 32)
	if !ok || err != nil || err2 != nil {
		return Series{}, fmt.Errorf("parse series %q: want node-boot", text)
	}
	return Series{Node: int32(n), Boot: uint32(b)}, nil
}

// SeriesPrefix and SeriesKey return the prefix and the keys of the objects that claim series.
func (l Layout) SeriesPrefix() string       { return l.Prefix() + "series/" }
func (l Layout) SeriesKey(s Series) string  { return l.SeriesPrefix() + s.String() }
func (l Layout) TailsPrefix() string        { return l.Prefix() + "tail/" }
func (l Layout) TailPrefix(s Series) string { return l.TailsPrefix() + s.String() + "/" }

// Tail returns the key of a tail object, and TailManifest the key of a tail manifest. The manifests
// sort after all tail objects of their series, so one listing returns both.
func (l Layout) Tail(s Series, n uint64) string { return l.TailPrefix(s) + number(n) }
func (l Layout) TailManifestPrefix(s Series) string {
	return l.TailPrefix(s) + "manifest/"
}
func (l Layout) TailManifest(s Series, n uint64) string {
	return l.TailManifestPrefix(s) + number(n)
}

// folderTopicBytesMax is how much of a topic's name fits into the name of its folder. Stores on a
// file system, such as a directory or MinIO, accept 255 bytes between two slashes of a key.
const folderTopicBytesMax = 255 - len("~") - 22

// FolderTopic returns a topic's name as its folder has it: cut to 232 characters. A name that was
// read from a key leads to the same keys again, but only the id identifies the topic.
func FolderTopic(topic string) string { return topic[:min(len(topic), folderTopicBytesMax)] }

// TopicFolder returns the part of a key that names a topic: <topic>~<topic id>.
func TopicFolder(topic string, id record.TopicID) string {
	return FolderTopic(topic) + "~" + id.String()
}

// Dir builds the keys of one partition.
type Dir struct {
	Layout Layout
	Topic  string
	ID     record.PartitionID
}

// Prefix returns the common prefix of the partition's keys.
func (d Dir) Prefix() string {
	return fmt.Sprintf("%s%s/%d/", d.Layout.Prefix(), TopicFolder(d.Topic, d.ID.Topic), d.ID.Partition)
}

// ManifestPrefix returns the prefix of the manifests and boundaries. Boundaries sort last.
func (d Dir) ManifestPrefix() string { return d.Prefix() + "manifest/" }

// Manifest and Boundary return the keys of manifest n and boundary n.
func (d Dir) Manifest(n uint64) string { return d.ManifestPrefix() + number(n) }
func (d Dir) Boundary(n uint64) string { return d.ManifestPrefix() + boundaryWord + number(n) }

const boundaryWord = "boundary-"

// parseBoundary reads the number of a boundary's key.
func parseBoundary(key string) (uint64, bool) {
	_, s, ok := strings.Cut(key[strings.LastIndexByte(key, '/')+1:], boundaryWord)
	if !ok {
		return 0, false
	}
	return parseNumber(s)
}

// Range describes the contents of a partition's object, and determines its key. Last is inclusive.
type Range struct {
	Base, Last record.Offset
	Epoch      record.LeaderEpoch
	// Writer is unique to one write of one process. It consists of the series and a counter.
	Writer string
}

func (d Dir) object(r Range, kind string) string {
	return fmt.Sprintf("%s%020d-%020d-%010d-%s.%s", d.Prefix(), r.Base, r.Last, r.Epoch, r.Writer, kind)
}

// Segment, Index and Page return the keys of data objects.
func (d Dir) Segment(r Range) string { return d.object(r, "segment") }
func (d Dir) Index(r Range) string   { return d.object(r, "index") }
func (d Dir) Page(r Range) string    { return d.object(r, "page") }

// RestoreWriter begins the Range.Writer of the objects that a restore makes.
const RestoreWriter = "restore"

// Inherited reports whether an object has records from before this incarnation.
func (d Dir) Inherited(key string) bool {
	r, _ := ParseObjectKey(key)
	return !strings.HasPrefix(key, d.Prefix()) || strings.HasPrefix(r.Writer, RestoreWriter)
}

// Warehouse returns the folder of the cluster's tables. It is outside all incarnations, because a
// table's pointers and files survive restores.
func (l Layout) Warehouse() string { return l.cluster() + "warehouse" }

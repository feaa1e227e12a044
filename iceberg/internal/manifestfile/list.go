package manifestfile

import (
	"bytes"
	"errors"
	"strconv"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/internal/tablefile"
)

// List is a manifest list that has been encoded.
type List struct {
	Body []byte
	// Manifests is what a reader gets from Body, so that the writer need not read its own file. It is
	// nil unless the list is small.
	Manifests []ice.ManifestFile
}

// EncodeList encodes the manifest list of snapshot s, which follows the state meta of its table.
// Manifests that s adds get its sequence number. From format version 3 on, EncodeList also gives
// the new rows their ids, and sets FirstRowID and AddedRows of s.
func EncodeList(meta icetable.Metadata, s *icetable.Snapshot, manifests []ice.ManifestFile) (List, error) {
	if meta.Version() == smallVersion {
		if list, ok := encodeSmallList(s, manifests); ok {
			return list, nil
		}
	}
	var body bytes.Buffer
	if meta.Version() < 3 {
		err := ice.WriteManifestList(meta.Version(), &body, s.SnapshotID, s.ParentSnapshotID, &s.SequenceNumber, 0, manifests)
		return List{Body: body.Bytes()}, err
	}
	first := meta.NextRowID()
	w, err := ice.NewManifestListWriterV3(&body, s.SnapshotID, s.SequenceNumber, first, s.ParentSnapshotID)
	if err != nil {
		return List{}, err
	}
	if err := errors.Join(w.AddManifests(manifests), w.Close()); err != nil {
		return List{}, err
	}
	s.FirstRowID, s.AddedRows = &first, new(*w.NextRowID()-first)
	return List{Body: body.Bytes()}, nil
}

// encodeSmallList encodes a small list. ok is false for any other, also for an invalid one: the
// library then reports what is wrong.
func encodeSmallList(s *icetable.Snapshot, manifests []ice.ManifestFile) (list List, ok bool) {
	schema, err := listSchema()
	if err != nil || len(manifests) == 0 {
		return List{}, false
	}
	var block []byte
	for _, m := range manifests {
		if m, ok = numbered(m, s); !ok {
			return List{}, false
		}
		if block, err = schema.AppendEncode(block, m); err != nil || len(block) > smallBytesMax {
			return List{}, false
		}
		list.Manifests = append(list.Manifests, m)
	}
	parent := "null"
	if s.ParentSnapshotID != nil {
		parent = strconv.FormatInt(*s.ParentSnapshotID, 10)
	}
	list.Body = tablefile.PlainAvro([][2]string{
		{"avro.schema", schema.text}, {"format-version", strconv.Itoa(smallVersion)},
		{"snapshot-id", strconv.FormatInt(s.SnapshotID, 10)}, {"parent-snapshot-id", parent},
		{"sequence-number", strconv.FormatInt(s.SequenceNumber, 10)},
	}, len(manifests), block)
	return list, true
}

// numbered returns m as the list of s has it: with the sequence number of s in place of those that
// are unassigned. Only a manifest that s adds may have such a number.
func numbered(m ice.ManifestFile, s *icetable.Snapshot) (_ ice.ManifestFile, ok bool) {
	sequence, sequenceMin := m.SequenceNum(), m.MinSequenceNum()
	if m.Version() != smallVersion {
		return nil, false
	}
	if sequence != unassigned && sequenceMin != unassigned {
		return m, m.Partitions() != nil // the library writes an empty list for none
	}
	if sequence == unassigned {
		sequence = s.SequenceNumber
	}
	if sequenceMin == unassigned {
		sequenceMin = s.SequenceNumber
	}
	return ice.NewManifestFile(m.Version(), m.FilePath(), m.Length(), m.PartitionSpecID(), m.SnapshotID()).
		SequenceNum(sequence, sequenceMin).Content(m.ManifestContent()).
		AddedFiles(m.AddedDataFiles()).ExistingFiles(m.ExistingDataFiles()).DeletedFiles(m.DeletedDataFiles()).
		AddedRows(m.AddedRows()).ExistingRows(m.ExistingRows()).DeletedRows(m.DeletedRows()).
		Partitions(append([]ice.FieldSummary{}, m.Partitions()...)).KeyMetadata(m.KeyMetadata()).Build(), m.SnapshotID() == s.SnapshotID
}

package schema

import (
	"bytes"
	"encoding/json"
	"fmt"

	"tidewater/internal/record"
	"tidewater/schema/language"
)

// The records of _schemas have JSON keys and values, as Confluent's registry writes them. The
// newest record of a key counts. A record without a value removes the key.

// Kinds of keys.
const (
	keySchema        = "SCHEMA"         // one version of a subject
	keyDeleteSubject = "DELETE_SUBJECT" // soft deletion of all versions up to the value's
	keyConfig        = "CONFIG"         // of a subject, or of all
	keyMode          = "MODE"           // of a subject, or of all
	keyClearSubject  = "CLEAR_SUBJECT"  // removes the softly deleted versions of a subject, or of all
	keyNoop          = "NOOP"           // ignored by other registries
)

// recordKey is the key of a record. The fields are in Confluent's order, because compaction
// compares keys byte by byte.
type recordKey struct {
	Kind    string  `json:"keytype"`
	Subject *string `json:"subject"` // nil: all
	Version int     `json:"version,omitempty"`
	Magic   int     `json:"magic"`
}

func schemaKey(subject string, version int) recordKey {
	return recordKey{Kind: keySchema, Subject: &subject, Version: version, Magic: 1}
}

// subjectKey is the key of a subject's own property; "" stands for all subjects.
func subjectKey(kind, subject string) recordKey {
	if subject == "" {
		return recordKey{Kind: kind}
	}
	return recordKey{Kind: kind, Subject: &subject}
}

// newestID is written together with a change that removes the newest id, so that a compacted topic
// still has it.
type newestID struct {
	ID int `json:"newestId"`
}

// noopKey is the key of that record. It has no subject, not even null.
type noopKey struct {
	Kind  string `json:"keytype"`
	Magic int    `json:"magic"`
}

// Reference is a schema that another one needs, with the name that it has there.
type Reference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int    `json:"version"`
}

// Schema is a schema as clients send and receive it.
type Schema struct {
	Language   language.Name `json:"schemaType,omitempty"` // "" is Avro
	References references    `json:"references,omitempty"`
	// Metadata and Rules are for clients. The registry stores them unchanged.
	Metadata json.RawMessage `json:"metadata,omitempty"`
	Rules    json.RawMessage `json:"ruleSet,omitempty"`
	Text     string          `json:"schema"`
	// GUID is only in answers, for clients that know it.
	GUID string `json:"guid,omitempty"`

	// Set when Text is canonical:
	identity contentHash
	guid     guid
}

// size returns about how much memory the schema takes, or more if it is slow to load.
func (s *Schema) size() int64 {
	n := len(s.Language) + weight(s.Text) + weight(s.Metadata) + weight(s.Rules)
	for _, r := range s.References {
		n += len(r.Name) + len(r.Subject) + referenceBytes
	}
	return int64(n)
}

// referenceBytes is about the memory for a reference, in addition to its names.
const referenceBytes = 40

// references has a limited length: a list takes many times the memory of its JSON.
type references []Reference

// UnmarshalJSON implements json.Unmarshaler.
func (r *references) UnmarshalJSON(b []byte) error {
	d := json.NewDecoder(bytes.NewReader(b))
	if begin, err := d.Token(); err != nil || begin != json.Delim('[') {
		return err // null
	}
	for *r = nil; d.More(); {
		var one Reference
		if err := d.Decode(&one); err != nil {
			return err
		}
		if *r = append(*r, one); len(*r) > referencesMax {
			return fmt.Errorf("more than %d references", referencesMax)
		}
	}
	return nil
}

// Version is a schema under a subject.
type Version struct {
	Subject string `json:"subject"`
	Version int    `json:"version"`
	ID      int    `json:"id"`
	Schema
	Deleted bool `json:"deleted,omitempty"`
}

// decodeVersion decodes the value of keySchema.
func decodeVersion(value []byte) (*Version, error) {
	v := &Version{}
	if err := json.Unmarshal(value, v); err != nil {
		return nil, err
	}
	v.Metadata, v.Rules = compact(v.Metadata), compact(v.Rules)
	return v, nil
}

// deletion is the value of keyDeleteSubject.
type deletion struct {
	Subject string `json:"subject"`
	Version int    `json:"version"` // the newest that is deleted
}

// SubjectConfig has the rules for new schemas of a subject, or of all.
type SubjectConfig struct {
	Level     Level `json:"compatibilityLevel,omitempty"`
	Normalize *bool `json:"normalize,omitempty"`
}

// modeValue is the value of keyMode.
type modeValue struct {
	Mode Mode `json:"mode"`
}

// pendingRecord is a record to be written.
type pendingRecord struct {
	key   any
	value any // nil removes the key
}

func (c pendingRecord) encode() (key, value []byte, headers []record.Header, err error) {
	if key, err = json.Marshal(c.key); err != nil || c.value == nil {
		return key, nil, nil, err
	}
	if value, err = json.Marshal(c.value); err != nil {
		return nil, nil, nil, err
	}
	switch c.value.(type) {
	case Version, *Version:
		hashes, err := encodeHashes(value)
		return key, value, []record.Header{hashes}, err
	}
	return key, value, nil, nil
}

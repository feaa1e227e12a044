package kafka

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// messageSchema is the layout of a request. checkSchema walks a request by its schema before kmsg
// decodes it. kmsg trusts the count at the start of a section of tags, so a request of ten bytes
// could make it loop 2^32 times. The walk allocates nothing, and takes no more steps than the
// request has bytes.
type messageSchema []schemaField

type schemaField struct {
	from, to int16         // versions, both inclusive
	kind     byte          // of schemaText
	fields   messageSchema // of an array's elements, of a tag
	tag      uint32
}

// schemaText returns the schema of each request. A letter is a field, a bracket a kind of nesting:
//
//	b h i q u   1, 2, 4, 8, 16 bytes
//	p           the number of a partition, 4 bytes
//	s y         string, bytes; either may be null
//	g           the name of a group or transaction to describe, a string
//	t           the tags that end a struct which is never null
//	[ … ]       array of plain values
//	{ … }       array of structs, each with tags at its end in flexible versions
//	( … )       a struct that may be null, with tags at its end in flexible versions
//	< n … >     tag n of the message, a struct
//
// A prefix limits a field to some versions: "3+:" is from 3 on, "0-2:" is 0 to 2. In flexible
// versions a request ends with tags.
func schemaText() map[kmsg.Key]string {
	return map[kmsg.Key]string{
		kmsg.Fetch: "0-14:i i i i b 7+:i 7+:i { 0-12:s 13+:u { i 9+:i q 12+:i 5+:q i } } " +
			"7+:{ 0-12:s 13+:u [ p ] } 11+:s < 1 i q >",
		kmsg.ListOffsets:             "i 2+:b { s { i 4+:i q } } 10+:i",
		kmsg.Metadata:                "{ 10+:u s } 4+:b 8-10:b 8+:b",
		kmsg.OffsetCommit:            "s i s 7+:s 2-4:q { 0-9:s 10+:u { i q 6+:i s } }",
		kmsg.OffsetFetch:             "0-7:s 0-7:{ s [ p ] } 8+:{ s 9+:s 9+:i { 0-9:s 10+:u [ p ] } } 7+:b",
		kmsg.FindCoordinator:         "0-3:s 1+:b 4+:[ s ]",
		kmsg.JoinGroup:               "s i 1+:i s 5+:s s { s y } 8+:s",
		kmsg.Heartbeat:               "s i s 3+:s",
		kmsg.LeaveGroup:              "s 0-2:s 3+:{ s s 5+:s }",
		kmsg.SyncGroup:               "s i s 3+:s 5+:s 5+:s { s y }",
		kmsg.DescribeGroups:          "[ g ] 3+:b",
		kmsg.ListGroups:              "4+:[ s ] 5+:[ s ]",
		kmsg.SASLHandshake:           "s",
		kmsg.SASLAuthenticate:        "y",
		kmsg.ApiVersions:             "3+:s 3+:s 5+:s 5+:i",
		kmsg.CreateTopics:            "{ s i h { i [ i ] } { s s } } i 1+:b",
		kmsg.DeleteTopics:            "0-5:[ s ] 6+:{ s u } i",
		kmsg.DeleteRecords:           "{ s { i q } } i",
		kmsg.InitProducerID:          "s i 3+:q 3+:h",
		kmsg.AddPartitionsToTxn:      "0-3:s 0-3:q 0-3:h 0-3:{ s [ p ] } 4+:{ s q h b { s [ p ] } }",
		kmsg.AddOffsetsToTxn:         "s q h s",
		kmsg.EndTxn:                  "s q h b",
		kmsg.WriteTxnMarkers:         "{ q h b { s [ p ] } i 2+:b }",
		kmsg.TxnOffsetCommit:         "s s q h 3+:i 3+:s 3+:s { 0-5:s 6+:u { i q 2+:i s } }",
		kmsg.DescribeProducers:       "{ s [ p ] }",
		kmsg.DescribeTransactions:    "[ g ]",
		kmsg.ListTransactions:        "[ s ] [ q ] 1+:q 2+:s",
		kmsg.OffsetForLeaderEpoch:    "3+:i { s { i i i } }",
		kmsg.DescribeACLs:            "b s 1+:b s s b b",
		kmsg.CreateACLs:              "{ b s 1+:b s s b b }",
		kmsg.DeleteACLs:              "{ b s 1+:b s s b b }",
		kmsg.DescribeConfigs:         "{ b s [ s ] } b 3+:b",
		kmsg.AlterConfigs:            "{ b s { s s } } b",
		kmsg.AlterReplicaLogDirs:     "{ s { s [ p ] } }",
		kmsg.DescribeLogDirs:         "{ s [ p ] }",
		kmsg.CreatePartitions:        "{ s i { [ i ] } } i b",
		kmsg.DeleteGroups:            "[ s ]",
		kmsg.IncrementalAlterConfigs: "{ b s { s b s } } b",
		kmsg.OffsetDelete:            "s { s { i } }",
		kmsg.DescribeCluster:         "b 1+:b 2+:b",
		kmsg.ConsumerGroupHeartbeat:  "s s i s s i [ s ] 1+:s s { u [ p ] }",
		kmsg.ConsumerGroupDescribe:   "[ g ] b",

		kmsg.ElectLeaders:                 "1+:b { s [ p ] } i",
		kmsg.AlterPartitionAssignments:    "i 1+:b { s { i [ i ] } }",
		kmsg.ListPartitionReassignments:   "i { s [ p ] }",
		kmsg.UnregisterBroker:             "i",
		kmsg.DescribeQuorum:               "{ s { i } }",
		kmsg.UpdateFeatures:               "i { s h b } 1+:b",
		kmsg.ListConfigResources:          "1+:[ b ]",
		kmsg.DescribeTopicPartitions:      "{ s } i ( s i )",
		kmsg.AddRaftVoter:                 "s i i u { s s h } 1+:b",
		kmsg.RemoveRaftVoter:              "s i u",
		kmsg.UnregisterController:         "i",
		kmsg.Envelope:                     "y y y",
		kmsg.DescribeClientQuotas:         "{ s b s } b",
		kmsg.AlterClientQuotas:            "{ { s s } { s q b } } b",
		kmsg.DescribeUserSCRAMCredentials: "{ s }",
		kmsg.AlterUserSCRAMCredentials:    "{ s b } { s b i y y }",
		kmsg.CreateDelegationToken:        "3+:s 3+:s { s s } q",
		kmsg.RenewDelegationToken:         "y q",
		kmsg.ExpireDelegationToken:        "y q",
		kmsg.DescribeDelegationToken:      "{ s s }",
	}
}

// namedMax limits how many things a request can name: partitions, topics, groups, and all other
// structs and strings. The largest clusters have fewer. For each name, even of one byte, the answer
// can have some hundred bytes.
const namedMax = 1 << 18

// describedWeight is for how many things a described group counts. Its answer takes about 1.4 kB,
// even if it does not exist.
const describedWeight = 4

// tagsMax limits the tags of a request. Clients send a few. A tag of three bytes takes a hundred
// times as much memory when it is decoded, like tagWeight names.
const tagsMax, tagWeight = 1000, 8

// checkSchema checks a request's body, and counts what it names.
func (a *api) checkSchema(version int16, body []byte) (named int, err error) {
	w := schemaWalk{walker: walker{b: body}, version: version, flexible: a.flexible(version)}
	w.fields(a.schema)
	w.tagged(a.schema)
	if w.bad {
		return 0, fmt.Errorf("%w: body of %s v%d", errMalformed, a.name, version)
	}
	return w.named + w.tagsSeen*tagWeight, nil
}

type schemaWalk struct {
	walker
	version  int16
	flexible bool
	named    int // elements of lists, except numbers that name nothing
	tagsSeen int
}

// tags skips a section of tags.
func (w *schemaWalk) tags() {
	if !w.flexible {
		return
	}
	for n := w.uvarint(); n > 0 && !w.bad; n-- {
		w.tag()
	}
}

// tag reads one tag.
func (w *schemaWalk) tag() (tag uint32, value []byte) {
	if w.tagsSeen++; w.tagsSeen > tagsMax {
		w.fail()
	}
	tag = w.uvarint()
	return tag, w.take(int(w.uvarint()))
}

func (w *schemaWalk) fields(s messageSchema) {
	for i := range s {
		if f := &s[i]; w.version >= f.from && w.version <= f.to && !w.bad {
			w.field(f)
		}
	}
}

func (w *schemaWalk) field(f *schemaField) {
	switch f.kind {
	case 'b':
		w.take(1)
	case 'h':
		w.take(2)
	case 'i', 'p':
		w.take(4)
	case 'q':
		w.take(8)
	case 'u':
		w.take(16)
	case 's', 'g':
		w.string(w.flexible)
	case 'y':
		w.bytes(w.flexible)
	case 't':
		w.tags()
	case '[', '{':
		n := w.array(w.flexible, 1)
		if kind := f.fields[0].kind; f.kind == '{' || kind == 's' || kind == 'p' {
			w.named += n
		} else if kind == 'g' {
			w.named += n * describedWeight
		}
		if w.named > namedMax {
			w.fail()
		}
		for ; n > 0 && !w.bad; n-- {
			w.fields(f.fields)
			if f.kind == '{' {
				w.tags()
			}
		}
	case '(':
		// Kafka takes all negative numbers for null, kmsg only -1. The walk must see what kmsg decodes.
		if b := w.take(1); b != nil && int8(b[0]) != -1 {
			w.fields(f.fields)
			w.tags()
		}
	}
}

// tagged walks the tags at the end of the request, and also the structs in them.
func (w *schemaWalk) tagged(s messageSchema) {
	if !w.flexible {
		return
	}
	for n := w.uvarint(); n > 0 && !w.bad; n-- {
		tag, value := w.tag()
		for i := range s {
			if s[i].kind == '<' && s[i].tag == tag {
				inner := schemaWalk{walker: walker{b: value}, version: w.version, flexible: true, tagsSeen: w.tagsSeen}
				inner.fields(s[i].fields)
				inner.tags()
				w.bad, w.tagsSeen = w.bad || inner.bad, inner.tagsSeen
			}
		}
	}
}

// parseSchema reads a line of schemaText up to the end or a closing bracket.
func parseSchema(words []string) (s messageSchema, rest []string) {
	for len(words) > 0 {
		word := words[0]
		words = words[1:]
		f := schemaField{to: 1<<15 - 1}
		if versions, kind, ok := strings.Cut(word, ":"); ok {
			f.from, f.to = parseVersions(versions)
			word = kind
		}
		f.kind = word[0]
		switch f.kind {
		case ']', '}', ')', '>':
			return s, words
		case '<':
			f.tag = uint32(mustInt(words[0]))
			f.fields, words = parseSchema(words[1:])
		case '[', '{', '(':
			f.fields, words = parseSchema(words)
		}
		s = append(s, f)
	}
	return s, nil
}

func parseVersions(v string) (from, to int16) {
	if first, ok := strings.CutSuffix(v, "+"); ok {
		return mustInt(first), 1<<15 - 1
	}
	first, last, _ := strings.Cut(v, "-")
	return mustInt(first), mustInt(last)
}

func mustInt(s string) int16 {
	n, err := strconv.ParseInt(s, 10, 16)
	if err != nil {
		panic(fmt.Sprintf("schema table: %q is no number", s))
	}
	return int16(n)
}

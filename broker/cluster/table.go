package cluster

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"tidewater/internal/record"
	"tidewater/security/auth"
	"tidewater/security/quota"
)

// The state is a list of tables. Everything that is done to all entities (store, load, export,
// count bytes) goes over this list. doc.go says how to add an entity.

// entities are the rows of a View: one field for each table of the list below. Views share the
// maps, so only table.put and table.remove may write them.
type entities struct {
	brokers       map[int32]*Broker
	topics        map[record.TopicID]*Topic
	deletions     map[record.TopicID]*Deletion
	keptTables    map[record.TopicID]*KeptTable
	brokerConfigs map[int32]*brokerConfig
	sessions      map[int32]*session
	credentials   map[string]*UserCredential // by credentialKey
	acls          map[string]auth.ACL        // by aclKey
	quotas        map[quota.Entity]quota.Limits
	resources     map[Resource]ResourceConfig
	delegations   map[string]*auth.Delegation // by id
	mounts        map[record.TopicID]*Mount
	goals         map[record.TopicID]int
	transforms    map[string]*Transform
	links         map[string]*Link
	mirrors       map[record.TopicID]*Mirror
	copiedACLs    map[string]CopiedACL // by aclKey
}

var tables = []anyTable{
	&metaValue,
	&brokerTable,
	&topicTable,
	&deletionTable,
	&keptTableTable,
	&brokerConfigTable,
	&sessionTable,
	&credentialTable,
	&aclTable,
	&quotaTable,
	&resourceTable,
	&delegationTable,
	&mountTable,
	&goalTable,
	&transformTable,
	&linkTable,
	&mirrorTable,
	&copiedACLTable,
	&epochFloorValue,
	&secretValue,
	&loginValue,
}

// tableInfo is what a table is, whatever its rows are.
type tableInfo struct {
	// letter begins the table's keys in the store, a to z. A letter is never used again.
	letter byte
	// title tells operators what takes the space when the metadata is too large.
	title string
	// secret tables are not in the snapshot for the bucket, unless Export puts them there
	// encrypted.
	secret bool
	// commands makes an empty command for each kind that changes only this table.
	commands map[uint64]func() Command
}

func (a *tableInfo) info() *tableInfo { return a }

// anyTable is a table or a single value. A stored key is the letter and the row's key; a stored
// value begins with its version.
type anyTable interface {
	info() *tableInfo
	// reset gives v the rows that there are before the first command.
	reset(v *View)
	// appendKeys adds the stored keys of all rows, in any order.
	appendKeys(keys []string, v *View) []string
	// stored returns the stored value of a row by its key without the letter, nil if there is no
	// such row.
	stored(v *View, key string) []byte
	// load reads a stored value into v, and returns the stored key that it belongs to.
	load(v *View, b []byte) (key string, err error)
}

// table is a table with rows of type V by keys of type K.
type table[K comparable, V any] struct {
	tableInfo
	rows func(*View) *map[K]V
	key  keyCodec[K]
	codec[K, V]
	// loading is called before a row from the store is added; nil does nothing.
	loading func(v *View, value V) error
	// onChange is called with each change of a row. It drops what the View has made of the rows;
	// nil does nothing.
	onChange func(v *View)
}

func (t *table[K, V]) reset(v *View) { *t.rows(v) = map[K]V{} }

func (t *table[K, V]) storedKey(key K) string { return string(t.key.append([]byte{t.letter}, key)) }

func (t *table[K, V]) appendKeys(keys []string, v *View) []string {
	for key := range *t.rows(v) {
		keys = append(keys, t.storedKey(key))
	}
	return keys
}

func (t *table[K, V]) stored(v *View, stored string) []byte {
	key := t.key.parse(stored)
	value, ok := (*t.rows(v))[key]
	if !ok {
		return nil
	}
	return t.encode(key, value)
}

func (t *table[K, V]) load(v *View, b []byte) (string, error) {
	key, value, err := t.decode(b)
	if err == nil && t.loading != nil {
		err = t.loading(v, value)
	}
	if err != nil {
		return "", err
	}
	(*t.rows(v))[key] = value
	return t.storedKey(key), nil
}

// put adds a row, or replaces it.
func (t *table[K, V]) put(s *state, key K, value V) { t.own(s, key)[key] = value }

func (t *table[K, V]) remove(s *state, key K) { delete(t.own(s, key), key) }

// own returns the rows for a change of one of them. If a View that was given away has them too, the
// state first gets a copy of its own: one copy per table and View, however many rows change.
func (t *table[K, V]) own(s *state, key K) map[K]V {
	rows := t.rows(&s.v)
	if s.shared.has(t.letter) {
		*rows = maps.Clone(*rows)
		s.shared.remove(t.letter)
	}
	if t.onChange != nil {
		t.onChange(&s.v)
	}
	s.dirty[t.storedKey(key)] = struct{}{}
	return *rows
}

// codec is the form of a row's value in the store. Each value repeats its key, so that a load
// notices a value under a wrong key.
type codec[K comparable, V any] struct {
	encode func(K, V) []byte
	decode func([]byte) (K, V, error)
}

// withKey is the codec of values that contain their key.
func withKey[K comparable, V any](keyOf func(V) K) codec[K, V] {
	return codec[K, V]{
		encode: func(_ K, value V) []byte { return encode(value) },
		decode: func(b []byte) (key K, value V, err error) {
			if value, err = decode[V](b); err == nil {
				key = keyOf(value)
			}
			return key, value, err
		},
	}
}

// asPair is the codec of values that do not contain their key.
func asPair[K comparable, V any]() codec[K, V] {
	type pair struct {
		Key   K `cbor:"1,keyasint"`
		Value V `cbor:"2,keyasint"`
	}
	return codec[K, V]{
		encode: func(key K, value V) []byte { return encode(pair{key, value}) },
		decode: func(b []byte) (K, V, error) {
			p, err := decode[pair](b)
			return p.Key, p.Value, err
		},
	}
}

// singletonTable is a value of which there is one. Its stored key is the letter alone.
type singletonTable struct {
	tableInfo
	clear  func(*View)
	isSet  func(*View) bool
	value  func(*View) any // what is stored
	decode func(*View, []byte) error
}

func (o *singletonTable) reset(v *View)     { o.clear(v) }
func (o *singletonTable) storedKey() string { return string(o.letter) }

func (o *singletonTable) stored(v *View, _ string) []byte {
	if !o.isSet(v) {
		return nil
	}
	return encode(o.value(v))
}

func (o *singletonTable) appendKeys(keys []string, v *View) []string {
	if o.isSet(v) {
		keys = append(keys, o.storedKey())
	}
	return keys
}

func (o *singletonTable) load(v *View, b []byte) (string, error) {
	return o.storedKey(), o.decode(v, b)
}

// changed notes that the state's value is to be stored again.
func (o *singletonTable) changed(s *state) { s.dirty[o.storedKey()] = struct{}{} }

// tableSet is a set of tables.
type tableSet uint32

const allTables = ^tableSet(0)

func (l tableSet) has(letter byte) bool { return l&(1<<(letter-'a')) != 0 }
func (l *tableSet) remove(letter byte)  { *l &^= 1 << (letter - 'a') }

// keyCodec is the form of a table's keys in the store. Numbers are big-endian, so that the store's
// order is theirs.
type keyCodec[K any] struct {
	append func(b []byte, key K) []byte
	parse  func(string) K // of what append wrote
}

var (
	textKeys = keyCodec[string]{
		append: func(b []byte, key string) []byte { return append(b, key...) },
		parse:  func(key string) string { return key },
	}
	nodeKeys = keyCodec[int32]{
		append: func(b []byte, node int32) []byte { return binary.BigEndian.AppendUint32(b, uint32(node)) },
		parse:  func(key string) int32 { return int32(binary.BigEndian.Uint32([]byte(key))) },
	}
	topicKeys = keyCodec[record.TopicID]{
		append: func(b []byte, id record.TopicID) []byte { return append(b, id[:]...) },
		parse:  func(key string) record.TopicID { return record.TopicID([]byte(key)) },
	}
)

// tableOf returns the table whose keys begin with a letter, nil if there is none.
func tableOf(letter byte) anyTable {
	for _, t := range tables {
		if t.info().letter == letter {
			return t
		}
	}
	return nil
}

// load puts one stored key and value into an empty or growing view.
func (v *View) load(key string, value []byte) error {
	if len(key) == 0 {
		return fmt.Errorf("%w: empty key", ErrFormat)
	}
	t := tableOf(key[0])
	if t == nil {
		return fmt.Errorf("%w: unknown key %q", ErrFormat, key)
	}
	want, err := t.load(v, value)
	if err != nil {
		return fmt.Errorf("decode value of key %q: %w", key, err)
	}
	if key != want {
		return fmt.Errorf("%w: value of key %q belongs under %q", ErrFormat, key, want)
	}
	return nil
}

// stored returns the value of a key as the store has it, nil if there is none.
func (v *View) stored(key string) []byte { return tableOf(key[0]).stored(v, key[1:]) }

// keys lists every key that has a value, sorted.
func (v *View) keys() []string {
	var keys []string
	for _, t := range tables {
		keys = t.appendKeys(keys, v)
	}
	slices.Sort(keys)
	return keys
}

package tablefile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// An Avro file is checked and edited in its binary form. Decoding it into values and encoding those
// again could change logical types, and the fields of newer Iceberg versions.

const (
	avroMagic = "Obj\x01"
	syncBytes = 16
	// headerKeysMax limits the properties of a file's header. Iceberg writes eight.
	headerKeysMax = 100

	// What the library needs to hold an entry of a manifest or list, a record, a string and any other
	// value, in bytes and roughly.
	entryCost, recordCost, stringCost, valueCost = 512, 16, 16, 8
	// An item of a list costs at least itemCostMin, or boundCostMin if it is a bound: the library
	// allocates a pair of statistics also for an empty one. It later copies each list into a map, in
	// which a bound costs boundInMapCost more. Go rounds the size of a map up, so the real memory can
	// be 60% above these costs.
	itemCostMin, boundCostMin, boundInMapCost = 40, 56, 24
	// Each partition value is in two maps, and costs partitionCost more.
	partitionCost = 128
	// entryCostMax limits one decoded entry. Statistics of 10,000 columns take a quarter of it.
	entryCostMax = 16 << 20
	// PathBytesMax limits the location of a file. Stores accept keys of 1024 bytes.
	PathBytesMax = 2048
)

// pathFields have the locations of files, which readers keep longer than the rest of an entry.
var pathFields = []string{"manifest_path", "data_file.file_path", "data_file.referenced_data_file"}

var (
	errNoAvro  = errors.New("it is no valid Avro file")
	errEntries = errors.New("its entries take too much memory")
	errExpands = errors.New("it is too large when it is decompressed")
)

// IsAvro reports whether a file with these first bytes is an Avro file.
func IsAvro(start []byte) bool { return bytes.HasPrefix(start, []byte(avroMagic)) }

// Edits return the new values of strings and of ints and longs. field is the path from the top
// record, with dots; it is empty for values below the second level. A nil function changes nothing.
type Edits struct {
	Text   func(field, value string) string
	Number func(field string, value int64) (int64, error)
	// Bound edits the bytes in a list of pairs, such as data_file.lower_bounds. column is the number
	// before them, which is a field id.
	Bound func(field string, column int64, value []byte) []byte
	// Entry is called before each top record.
	Entry func()
}

// Edit returns a manifest or manifest list with edited values. Header, codec and blocks stay as
// they are. The error is that of an edit, or wraps ErrRefused.
func Edit(file []byte, e Edits) ([]byte, error) {
	c, err := openContainer(file)
	if err != nil {
		return nil, err
	}
	out := bytes.Clone(file[:len(file)-len(c.blocks)])
	_, err = (&walker{Edits: e}).walk(c, BytesMax, DecodedMax, func(records int64, block []byte) error {
		packed, err := compressBlock(c.header["avro.codec"], block)
		out = c.appendBlock(out, records, packed)
		return err
	})
	return out, err
}

// container is an Avro file whose header was read.
type container struct {
	header map[string]string
	schema *schema
	sync   []byte // follows the header and each block
	blocks []byte
}

func openContainer(file []byte) (*container, error) {
	if !IsAvro(file) {
		return nil, refused(errNoAvro)
	}
	in := &cursor{rest: file[len(avroMagic):]}
	c := &container{header: map[string]string{}}
	for n := in.count(); n > 0 && in.err == nil; n = in.count() {
		for ; n > 0 && in.err == nil; n-- {
			key := string(in.bytes())
			if c.header[key] = string(in.bytes()); len(c.header) > headerKeysMax {
				in.fail(fmt.Errorf("its header has more than %d properties", headerKeysMax))
			}
		}
	}
	if c.sync = in.take(syncBytes); in.err != nil {
		return nil, refused(in.err)
	}
	var err error
	if c.schema, err = cachedSchema(c.header["avro.schema"]); err != nil {
		return nil, refused(err)
	}
	c.blocks = in.rest
	return c, nil
}

// AvroSchema returns the schema in the header of an Avro file, as text. The error wraps ErrRefused.
func AvroSchema(file []byte) (string, error) {
	c, err := openContainer(file)
	if err != nil {
		return "", err
	}
	return c.header["avro.schema"], nil
}

// AvroRecords returns the header of an Avro file and each of its records, still encoded. The
// records may have bytesMax bytes together. The error wraps ErrRefused.
func AvroRecords(file []byte, bytesMax int) (header map[string]string, records [][]byte, _ error) {
	c, err := openContainer(file)
	if err != nil {
		return nil, nil, err
	}
	w, starts := &walker{}, []int(nil)
	w.Entry = func() { starts = append(starts, len(w.out)) }
	_, err = w.walk(c, bytesMax, listDecodedMax, func(_ int64, block []byte) error {
		block = bytes.Clone(block) // the walker uses its memory again
		starts = append(starts, len(block))
		for i, end := range starts[1:] {
			records = append(records, block[starts[i]:end])
		}
		starts = starts[:0]
		return nil
	})
	return c.header, records, err
}

// PlainAvro returns an Avro file that is not compressed, with one block of encoded records. The
// header must have the property avro.schema.
func PlainAvro(header [][2]string, records int, block []byte) []byte {
	// Readers search for the marker only to split a file between blocks, so it need not be random.
	c := container{sync: []byte("tidewater.avro.1")}
	return c.appendBlock(c.plainHeader(header), int64(records), block)
}

// plainHeader returns the start of a file with these properties, whose blocks are not compressed.
func (c *container) plainHeader(properties [][2]string) []byte {
	out := binary.AppendVarint([]byte(avroMagic), int64(len(properties)+1))
	for _, property := range slices.Concat([][2]string{{"avro.codec", "null"}}, properties) {
		out = appendBytes(appendBytes(out, []byte(property[0])), []byte(property[1]))
	}
	return append(append(out, 0), c.sync...)
}

func (c *container) appendBlock(out []byte, records int64, block []byte) []byte {
	out = slices.Grow(out, len(block)+2*binary.MaxVarintLen64+syncBytes)
	return append(appendBytes(binary.AppendVarint(out, records), block), c.sync...)
}

// walk passes each block of c to emit, decompressed and edited. The blocks may have bytesMax bytes
// together, and cost costMax when decoded. walk returns that cost.
func (w *walker) walk(c *container, bytesMax int, costMax int64, emit func(records int64, block []byte) error) (cost int64, _ error) {
	var blocks blockDecoder
	for in := (&cursor{rest: c.blocks}); len(in.rest) > 0; {
		records, packed, sync := in.long(), in.bytes(), in.take(syncBytes)
		if in.err != nil || records < 0 || !bytes.Equal(sync, c.sync) {
			return 0, refused(errNoAvro)
		}
		if err := w.awaitTurn(); err != nil {
			return 0, err
		}
		block, err := blocks.decompress(c.header["avro.codec"], packed, bytesMax)
		if err != nil {
			return 0, refused(err)
		}
		bytesMax -= len(block)
		w.cursor, w.out = cursor{rest: block}, slices.Grow(w.out[:0], len(block))
		// An entry may take no bytes at all, so its cost is what ends this loop.
		for i := int64(0); i < records && w.err == nil; i++ {
			if i%turnEntries == turnEntries-1 {
				if err := w.awaitTurn(); err != nil {
					return 0, err
				}
			}
			if w.cost = entryCost; w.Entry != nil {
				w.Entry()
			}
			w.value(c.schema.root)
			if cost += w.cost; cost > costMax {
				w.fail(fmt.Errorf("%w: %d bytes are left for them", errEntries, costMax))
			}
		}
		if len(w.rest) > 0 {
			w.fail(errNoAvro)
		}
		if w.editErr != nil {
			return 0, w.editErr
		}
		if w.err != nil {
			return 0, refused(w.err)
		}
		if err := emit(records, w.out); err != nil {
			return 0, err
		}
	}
	return cost, nil
}

// turnEntries is how many usual entries a walk reads in about a millisecond.
const turnEntries = 256

func (w *walker) awaitTurn() error {
	if w.turn == nil {
		return nil
	}
	return w.turn()
}

func appendBytes(out, b []byte) []byte { return append(binary.AppendVarint(out, int64(len(b))), b...) }

// cursor reads Avro's primitives. After an error it returns zero values.
type cursor struct {
	rest []byte
	err  error
}

func (c *cursor) fail(err error) {
	if c.err == nil {
		c.err, c.rest = err, nil
	}
}

func (c *cursor) long() int64 {
	v, n := binary.Varint(c.rest)
	if n <= 0 {
		c.fail(errNoAvro)
		return 0
	}
	c.rest = c.rest[n:]
	return v
}

func (c *cursor) take(n int64) (b []byte) {
	if n < 0 || n > int64(len(c.rest)) {
		c.fail(errNoAvro)
		return nil
	}
	b, c.rest = c.rest[:n], c.rest[n:]
	return b
}

func (c *cursor) bytes() []byte { return c.take(c.long()) }

// count reads the number of items in a block of an array or map, and skips its optional size.
func (c *cursor) count() int64 {
	n := c.long()
	if n < 0 {
		c.long()
		return -n
	}
	return n
}

// walker copies values from its cursor to out.
type walker struct {
	turn func() error // waits for a turn at the processors; may be nil
	cursor
	Edits
	out     []byte
	cost    int64 // of the present entry
	editErr error
	// list is the path of the list that is being copied, and last the last number.
	list string
	last int64
}

// value copies one value. The schema bounds the depth, and the cost bounds the loops.
func (w *walker) value(n *node) {
	if w.cost += valueCost + n.cost; w.cost > entryCostMax {
		w.fail(fmt.Errorf("one of its entries takes more than %d bytes of memory", entryCostMax))
	}
	if w.err != nil {
		return
	}
	switch n.kind {
	case kindFixed:
		w.cost += n.size
		b := w.take(n.size)
		w.checkDecimal(n, b)
		w.out = append(w.out, b...)
	case kindNumber:
		w.number(n)
	case kindBytes, kindString:
		b := w.bytes()
		w.checkDecimal(n, b)
		if len(b) > PathBytesMax && slices.Contains(pathFields, n.path) {
			w.fail(fmt.Errorf("its field %s has more than %d bytes", n.path, PathBytesMax))
		}
		if n.kind == kindString && w.Text != nil {
			b = []byte(w.Text(n.path, string(b)))
		} else if n.kind == kindBytes && w.Bound != nil && w.list != "" {
			b = w.Bound(w.list, w.last, b)
		}
		w.cost += stringCost + int64(len(b))
		w.out = appendBytes(w.out, b)
	case kindUnion:
		branch := w.long()
		if branch < 0 || branch >= int64(len(n.parts)) {
			w.fail(errNoAvro)
			return
		}
		w.out = binary.AppendVarint(w.out, branch)
		w.value(n.parts[branch])
	case kindRecord:
		w.cost += recordCost
		for _, field := range n.parts {
			w.value(field)
		}
	case kindArray:
		w.array(n)
	}
}

// array copies an array as one block, because the library copies all earlier items for each block.
func (w *walker) array(n *node) {
	w.list = n.path
	start, items := len(w.out), int64(0)
	costMin, inMap := int64(itemCostMin), int64(0)
	if strings.HasSuffix(n.path, "_bounds") {
		costMin, inMap = boundCostMin, boundInMapCost
	}
	for count := w.count(); count > 0 && w.err == nil; count = w.count() {
		for ; count > 0 && w.err == nil; count-- {
			least := w.cost + costMin
			w.value(n.parts[0])
			w.cost, items = max(w.cost, least)+inMap, items+1
		}
	}
	if items > 0 {
		var head [binary.MaxVarintLen64]byte
		w.out = slices.Insert(w.out, start, binary.AppendVarint(head[:0], items)...)
	}
	w.out, w.list = append(w.out, 0), ""
}

// checkDecimal refuses a decimal that may need more than 127 bits. The library panics over those.
func (w *walker) checkDecimal(n *node, value []byte) {
	const bytesMax, mostNegative = 16, 0x80
	if n.logical == "decimal" && (len(value) > bytesMax || len(value) == bytesMax && value[0] == mostNegative) {
		w.fail(fmt.Errorf("it has a decimal of more than %d digits", decimalDigitsMax))
	}
}

func (w *walker) number(n *node) {
	v := w.long()
	if w.Number != nil && w.err == nil {
		if v, w.editErr = w.Number(n.path, v); w.editErr != nil {
			w.fail(w.editErr)
		}
	}
	w.out, w.last = binary.AppendVarint(w.out, v), v
}

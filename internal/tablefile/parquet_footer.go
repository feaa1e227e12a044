package tablefile

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/apache/arrow-go/v18/parquet"
)

// A Parquet footer is a struct in Thrift's compact protocol. The library allocates each list by its
// declared length, and builds the schema by recursion. So the footer is walked once before.

const (
	// footerStructsMax limits the structs of a footer. A column chunk has five, which take a kilobyte
	// when decoded.
	footerStructsMax = 500_000
	footerDepthMax   = 16
	// footerItemsMax limits the items of all lists. A column chunk has about 15.
	footerItemsMax = 2_000_000
	// The memory for a decoded struct and item. Either can be stored in one byte.
	footerStructCost, footerItemCost = 200, 16
	// Limits of a file's schema: its fields, their depth, their full names together, and the lengths
	// of their fixed types together.
	fieldsMax, fieldDepthMax, fullNameBytesMax, fixedBytesMax = 50_000, 128, 32 << 20, 4 << 20
)

// The types of the compact protocol.
const (
	thriftTrue, thriftFalse, thriftByte = 1, 2, 3
	thriftI16, thriftI32, thriftI64     = 4, 5, 6
	thriftDouble, thriftBinary          = 7, 8
	thriftList, thriftStruct            = 9, 12
)

// footerLists has the types of the items of all lists that the broker writes, by the field ids that
// lead to them. The library ignores the type that a list declares. So a list with another one could
// hide its contents from this walk.
var footerLists = map[string]byte{
	schemaList: thriftStruct, "\x04": thriftStruct, "\x07": thriftStruct, // row groups, column orders
	"\x04\x01": thriftStruct, "\x04\x04": thriftStruct, // column chunks, sorting columns
	"\x04\x01\x03\x02": thriftI32, "\x04\x01\x03\x03": thriftBinary, "\x04\x01\x03\x0d": thriftStruct, // encodings, path, their counts
	"\x04\x01\x03\x10\x02": thriftI64, "\x04\x01\x03\x10\x03": thriftI64, // histograms of levels
}

// otherLists has the further lists of other writers: the properties of the file and of a column
// chunk, and the types of geometries.
var otherLists = map[string]byte{"\x05": thriftStruct, "\x04\x01\x03\x08": thriftStruct, "\x04\x01\x03\x11\x02": thriftI32}

// The ids that lead to the schema's fields, and to their type, length, name and number of children.
const schemaList, fieldType, fieldLength, fieldName, fieldChildren = "\x02", "\x02\x01", "\x02\x02", "\x02\x04", "\x02\x05"

// createdBy is the id of the writer's name. The library parses it with a slow regular expression.
const createdBy = "\x06"

var errFooter = errors.New("its footer is malformed, or has parts that the broker does not read")

// footerWalker checks a footer.
type footerWalker struct {
	cursor
	anyWriter bool // otherLists are allowed
	structs   int
	items     int64
	field     schemaField   // the one that is being read
	open      []schemaField // its ancestors, with the children that they still lack
	// The sums over all fields.
	fields, nameBytes, fixedBytes int64
}

type schemaField struct{ children, nameBytes int64 }

// checkFooter checks a footer that the broker has written, and returns its size when decoded.
func checkFooter(footer []byte) (int64, error) {
	w := &footerWalker{cursor: cursor{rest: footer}}
	err := w.check()
	return int64(len(footer)) + w.cost(), err
}

func (w *footerWalker) check() error {
	if w.value(thriftStruct, nil); errors.Is(w.err, errNoAvro) || w.err == nil && len(w.open) > 0 {
		return errFooter // it ends too early
	}
	return w.err
}

// cost returns the memory for the structs, items and full names of the checked footer.
func (w *footerWalker) cost() int64 {
	return int64(w.structs)*footerStructCost + w.items*footerItemCost + w.nameBytes
}

func (w *footerWalker) byte() byte {
	if b := w.take(1); len(b) == 1 {
		return b[0]
	}
	return 0
}

func (w *footerWalker) length() int64 {
	v, n := binary.Uvarint(w.rest)
	if n <= 0 || v > uint64(len(w.rest)) {
		w.fail(errFooter)
		return 0
	}
	w.rest = w.rest[n:]
	return int64(v)
}

// value walks a value to which the field ids in path lead.
func (w *footerWalker) value(kind byte, path []byte) {
	switch kind {
	case thriftTrue, thriftFalse:
	case thriftByte:
		w.take(1)
	case thriftDouble:
		w.take(8)
	case thriftI16, thriftI32, thriftI64:
		switch v := w.long(); {
		case string(path) == fieldType && (v < 0 || v > int64(parquet.Types.FixedLenByteArray)):
			// The library accepts any type for a column of nulls, and then uses a nil reader for it.
			w.fail(errFooter)
		case string(path) != fieldChildren && string(path) != fieldLength:
		case kind != thriftI32 || v < -1 || v > fixedBytesMax:
			w.fail(errFooter)
		case string(path) == fieldChildren:
			w.field.children = v
		default:
			w.fixedBytes += max(v, 0)
		}
	case thriftBinary:
		if b := w.take(w.length()); string(path) == fieldName {
			w.field.nameBytes = int64(len(b))
		} else if string(path) == createdBy && len(b) > nameBytesMax {
			w.fail(errFooter)
		}
	case thriftList:
		w.list(path)
	case thriftStruct:
		w.record(path)
	default:
		w.fail(errFooter)
	}
}

func (w *footerWalker) list(path []byte) {
	head := w.byte()
	n, kind := int64(head>>4), head&15
	if n == 15 {
		n = w.length()
	}
	want, known := footerLists[string(path)]
	if !known && w.anyWriter {
		want, known = otherLists[string(path)]
	}
	// A second schema would replace the first.
	if n > 0 && (!known || kind != want) || string(path) == schemaList && w.fields > 0 {
		w.fail(errFooter)
	}
	if w.items += n; w.items > footerItemsMax {
		w.fail(fmt.Errorf("the lists in its footer have more than %d items", footerItemsMax))
	}
	for ; n > 0 && w.err == nil; n-- {
		if w.value(kind, path); string(path) == schemaList {
			w.addField()
		}
	}
}

func (w *footerWalker) record(path []byte) {
	if w.structs++; w.structs > footerStructsMax || len(path) > footerDepthMax {
		w.fail(fmt.Errorf("its footer has more than %d structs or %d levels", footerStructsMax, footerDepthMax))
	}
	for id := int64(0); w.err == nil; {
		head := w.byte()
		if head == 0 {
			return
		}
		// The upper half is the difference to the last id, or 0 if the id follows.
		if id += int64(head >> 4); head>>4 == 0 {
			id = w.long()
		}
		if id < 1 || id > 255 {
			w.fail(errFooter)
		}
		w.value(head&15, append(path, byte(id)))
	}
}

// addField places the field that was read in the schema. A field's children follow it in the list.
func (w *footerWalker) addField() {
	f := w.field
	w.field = schemaField{}
	if last := len(w.open) - 1; last >= 0 {
		w.open[last].children--
		f.nameBytes += w.open[last].nameBytes
	}
	w.open = append(w.open, f)
	w.fields, w.nameBytes = w.fields+1, w.nameBytes+f.nameBytes
	if w.fields > fieldsMax || len(w.open) > fieldDepthMax || w.nameBytes > fullNameBytesMax || w.fixedBytes > fixedBytesMax {
		w.fail(errors.New("its schema has too many fields, or they are too deep or too long"))
	}
	for len(w.open) > 0 && w.open[len(w.open)-1].children <= 0 {
		w.open = w.open[:len(w.open)-1]
	}
}

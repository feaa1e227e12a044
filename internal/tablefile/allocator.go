package tablefile

import (
	"fmt"
	"reflect"
	"runtime"
	"sync"
	"weak"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
)

const (
	// arraysBytesMax limits the arrays of a batch. Their buffers grow by doubling.
	arraysBytesMax = 3 * rowBytesMax
	// An Allocator may hold slackBytes more than was reserved, and as much again of garbage.
	slackBytes = 4 << 20
	// scratchEveryBytes is how much an Allocator allocates until it empties the scratch slices again.
	scratchEveryBytes = 1 << 20
)

// Allocator measures the pages and arrays that Arrow holds for one file. The checks of the chunks
// only predict that memory. If they are wrong, the Allocator ends the read before it allocates more
// than they have reserved. One goroutine at a time may allocate, and any may free.
type Allocator struct {
	rows *Rows
	name string
	// reading is set during Next. At other times Arrow allocates in goroutines that do not recover.
	reading bool
	// scratch has the result of appendScratch, and is nil before the first batch. allocated counts the
	// bytes since these slices were emptied.
	scratch   []reflect.Value
	allocated int

	mu sync.Mutex // guards what follows; a leaf
	// sizes has the buffers above columnCost, and held is their sum. A column has few smaller ones.
	sizes map[weak.Pointer[byte]]int64
	held  int64
}

// readEnded is the panic with which an Allocator returns to Next. Arrow's interface has no errors.
type readEnded struct{ err error }

// NewAllocator returns the Allocator for one reader of the named file.
func (r *Rows) NewAllocator(name string) *Allocator {
	return &Allocator{rows: r, name: name, sizes: map[weak.Pointer[byte]]int64{}}
}

// Next calls batches.Next, which must not read in parallel. If the Allocator ends the read, Next
// returns false, and Rows.Err has the reason.
func (a *Allocator) Next(batches pqarrow.RecordReader) bool {
	if a.scratch == nil {
		a.scratch = appendScratch([]reflect.Value{}, reflect.ValueOf(batches))
	}
	a.reading = true
	defer func() {
		a.reading = false
		fault := recover()
		if ended, ok := fault.(readEnded); ok {
			_ = a.rows.fail(a.name, ended.err)
		} else if fault != nil {
			panic(fault)
		}
	}()
	if !batches.Next() {
		return false
	}
	for _, column := range batches.RecordBatch().Columns() {
		a.handOver(column.Data())
	}
	return true
}

// handOver stops counting an array. It is no fault of the file if the caller keeps it.
func (a *Allocator) handOver(data arrow.ArrayData) {
	for _, b := range data.Buffers() {
		if b != nil {
			a.Free(b.Buf())
		}
	}
	for _, child := range data.Children() {
		a.handOver(child)
	}
}

// Allocate implements memory.Allocator.
func (a *Allocator) Allocate(size int) []byte {
	if a.allocated += size; a.reading && a.allocated >= scratchEveryBytes {
		a.allocated = 0
		for _, slice := range a.scratch {
			slice.SetZero()
		}
	}
	if size <= columnCost {
		return memory.NewGoAllocator().Allocate(size)
	}
	if a.reading {
		if err := a.admit(int64(size)); err != nil {
			panic(readEnded{err})
		}
	}
	b := memory.NewGoAllocator().Allocate(size)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sizes[weak.Make(&b[0])], a.held = int64(size), a.held+int64(size)
	return b
}

// Reallocate implements memory.Allocator.
func (a *Allocator) Reallocate(size int, old []byte) []byte {
	if size <= cap(old) {
		return old[:size]
	}
	a.Free(old)
	b := a.Allocate(size)
	copy(b, old)
	return b
}

// Free implements memory.Allocator. It ignores a buffer that does not count.
func (a *Allocator) Free(b []byte) {
	if cap(b) <= columnCost {
		return
	}
	key := weak.Make(&b[:1][0])
	a.mu.Lock()
	defer a.mu.Unlock()
	a.held -= a.sizes[key]
	delete(a.sizes, key)
}

// admit returns an error if the read must end instead of allocating so many bytes.
func (a *Allocator) admit(bytes int64) error {
	return a.rows.check(func() error {
		if err := a.rows.reserve(0, 0); err != nil {
			return err
		}
		if limit := a.rows.buffers + slackBytes; a.holdsMore(limit - bytes) {
			return fmt.Errorf("decoding it takes more than the %d MiB of memory that its pages and values need; rewrite it with an engine", limit>>20)
		}
		return nil
	})
}

// holdsMore reports whether Arrow holds clearly more than so many bytes. Arrow may drop a buffer
// without freeing it, so only a collection proves that.
func (a *Allocator) holdsMore(bytes int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.held <= bytes+slackBytes {
		return false
	}
	runtime.GC() // does not wait for the finalizers that call Free
	for key, size := range a.sizes {
		if key.Value() == nil {
			a.held -= size
			delete(a.sizes, key)
		}
	}
	return a.held > bytes
}

// appendScratch appends the slices into which the readers of binary columns decode their values.
// Arrow never clears them, so each of their thousand slots can keep another freed page, or the
// values of another batch. No allocator sees that, and Arrow has no call that reaches the slices.
// It makes a new slice when it finds an empty one.
func appendScratch(found []reflect.Value, v reflect.Value) []reflect.Value {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return appendScratch(found, v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			found = appendScratch(found, v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			switch f := v.Field(i); v.Type().Field(i).Name {
			case "valueBuf":
				found = append(found, reflect.NewAt(f.Type(), f.Addr().UnsafePointer()).Elem())
			case "fieldReaders", "colReaderImpl", "children", "itemRdr", "recordRdr", "recordReader", "recordReaderImpl":
				found = appendScratch(found, f)
			}
		}
	}
	return found
}

package objstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// reader is the part of a Store that changes nothing.
type reader interface {
	Get(ctx context.Context, key string, offset, length int64) ([]byte, error)
	Head(ctx context.Context, key string) (Info, error)
	List(ctx context.Context, prefix, after string, max int) (Page, error)
	Now(ctx context.Context) (time.Time, error)
}

// Overlay is a Store that shows the objects of another one and keeps its own in a directory. The
// other store is only read: what is written here hides an object of the same key, and a deleted
// object shows that of the other store again. After Seal nothing can be written, also by later
// processes.
//
//	Get, Head, List ──► own objects, else those of the base
//	Put, Delete     ──► own objects
type Overlay struct {
	base reader
	dir  string

	mu      sync.Mutex // guards what follows; held while a small file is written, never across a call of base
	objects map[string]overlayObject
	keys    []string // of objects, sorted
	files   int      // names given out
	sealed  bool
}

// overlayObject is an object of the overlay's own. Its file is never written again.
type overlayObject struct {
	File     string    `json:"file"`
	Size     int64     `json:"size"`
	Modified time.Time `json:"modified"`
}

// overlayIndex is the file that lists the objects of a sealed overlay, by key.
const overlayIndex = "index.json"

var _ Store = (*Overlay)(nil)

// NewOverlay makes an empty overlay in a directory, which it empties.
func NewOverlay(base Store, dir string) (*Overlay, error) {
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return nil, fmt.Errorf("make overlay of a bucket: %w", err)
	}
	return &Overlay{base: base, dir: dir, objects: map[string]overlayObject{}}, nil
}

// OpenOverlay opens one that was sealed.
func OpenOverlay(base Store, dir string) (*Overlay, error) {
	o := &Overlay{base: base, dir: dir, sealed: true}
	text, err := os.ReadFile(filepath.Join(dir, overlayIndex))
	if err == nil {
		err = json.Unmarshal(text, &o.objects)
	}
	if err != nil {
		return nil, fmt.Errorf("open overlay of a bucket: %w", err)
	}
	o.keys = slices.Sorted(maps.Keys(o.objects))
	return o, nil
}

// Seal ends all writing. What was written lasts when it returns.
func (o *Overlay) Seal() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.sealed = true
	text, err := json.Marshal(o.objects)
	if err == nil {
		err = o.write(overlayIndex, text)
	}
	if err != nil {
		return fmt.Errorf("seal overlay of a bucket: %w", err)
	}
	d, err := os.Open(o.dir)
	if err != nil {
		return fmt.Errorf("seal overlay of a bucket: %w", err)
	}
	return errors.Join(d.Sync(), d.Close())
}

func (o *Overlay) write(name string, body []byte) error {
	f, err := os.OpenFile(filepath.Join(o.dir, name), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(body)
	return errors.Join(err, f.Sync(), f.Close())
}

// Put implements Store.
func (o *Overlay) Put(ctx context.Context, key string, body []byte) error {
	return o.put(ctx, key, body, false)
}

// PutIfAbsent implements Store. Nobody else writes here, so that it is enough to look into the base
// first.
func (o *Overlay) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	switch _, err := o.base.Head(ctx, key); {
	case err == nil:
		return fmt.Errorf("put object %s: %w", key, ErrExists)
	case !errors.Is(err, ErrNotFound):
		return err
	}
	return o.put(ctx, key, body, true)
}

// PutStreamIfAbsent implements Store. It holds the whole body in memory.
func (o *Overlay) PutStreamIfAbsent(ctx context.Context, key string, body Stream) error {
	all, err := body.ReadAll(ctx)
	if err != nil {
		return fmt.Errorf("put object %s: %w", key, err)
	}
	return o.PutIfAbsent(ctx, key, all)
}

func (o *Overlay) put(ctx context.Context, key string, body []byte, absent bool) error {
	now, err := o.base.Now(ctx)
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	at, there := slices.BinarySearch(o.keys, key)
	switch {
	case o.sealed:
		return fmt.Errorf("put object %s: %w: the bucket is only read here", key, ErrDenied)
	case there && absent:
		return fmt.Errorf("put object %s: %w", key, ErrExists)
	}
	o.files++
	name := strconv.Itoa(o.files)
	if err := o.write(name, body); err != nil {
		return fmt.Errorf("put object %s: %w", key, err)
	}
	if there {
		o.remove(key)
	} else {
		o.keys = slices.Insert(o.keys, at, key)
	}
	o.objects[key] = overlayObject{File: name, Size: int64(len(body)), Modified: now}
	return nil
}

// remove deletes the file of an object. A reader that has it open reads on.
func (o *Overlay) remove(key string) { _ = os.Remove(filepath.Join(o.dir, o.objects[key].File)) }

// open opens the file of an own object, fs.ErrNotExist if there is none.
func (o *Overlay) open(key string) (*os.File, int64, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	own, ok := o.objects[key]
	if !ok {
		return nil, 0, fs.ErrNotExist
	}
	f, err := os.Open(filepath.Join(o.dir, own.File))
	return f, own.Size, err
}

// Get implements Store.
func (o *Overlay) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	f, size, err := o.open(key)
	if f == nil && errors.Is(err, fs.ErrNotExist) {
		return o.base.Get(ctx, key, offset, length)
	}
	if err != nil {
		return nil, fmt.Errorf("get object %s: %w", key, err)
	}
	defer f.Close()
	if ctx.Err() != nil {
		return nil, unavailable("get", key, ctx.Err())
	}
	offset = min(offset, size)
	if length < 0 || length > size-offset {
		length = size - offset
	}
	body := make([]byte, length)
	if _, err := io.ReadFull(io.NewSectionReader(f, offset, length), body); err != nil {
		return nil, fmt.Errorf("get object %s: %w", key, err)
	}
	return body, nil
}

// Head implements Store.
func (o *Overlay) Head(ctx context.Context, key string) (Info, error) {
	o.mu.Lock()
	own, ok := o.objects[key]
	o.mu.Unlock()
	if !ok || ctx.Err() != nil {
		return o.base.Head(ctx, key)
	}
	return Info{Key: key, Size: own.Size, LastModified: own.Modified}, nil
}

// List implements Store.
func (o *Overlay) List(ctx context.Context, prefix, after string, max int) (Page, error) {
	p, err := o.base.List(ctx, prefix, after, max)
	if err != nil {
		return p, err
	}
	// Behind the last key of a page that is not the last one, the base may have others first.
	last := ""
	if p.More && len(p.Objects) > 0 {
		last = p.Objects[len(p.Objects)-1].Key
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	from, _ := slices.BinarySearch(o.keys, prefix)
	for _, key := range o.keys[from:] {
		if !strings.HasPrefix(key, prefix) || last != "" && key > last {
			break
		}
		if key <= after {
			continue
		}
		own := Info{Key: key, Size: o.objects[key].Size, LastModified: o.objects[key].Modified}
		if i, both := slices.BinarySearchFunc(p.Objects, key, func(x Info, key string) int { return strings.Compare(x.Key, key) }); both {
			p.Objects[i] = own
		} else {
			p.Objects = slices.Insert(p.Objects, i, own)
		}
	}
	if most := pageSize(max); len(p.Objects) > most {
		p.Objects, p.More = p.Objects[:most], true
	}
	return p, nil
}

// Delete implements Store.
func (o *Overlay) Delete(ctx context.Context, keys ...string) error {
	if ctx.Err() != nil {
		return unavailable("delete", strings.Join(keys, ","), ctx.Err())
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.sealed {
		return fmt.Errorf("delete objects %s: %w: the bucket is only read here", strings.Join(keys, ","), ErrDenied)
	}
	for _, key := range keys {
		if at, there := slices.BinarySearch(o.keys, key); there {
			o.remove(key)
			delete(o.objects, key)
			o.keys = slices.Delete(o.keys, at, at+1)
		}
	}
	return nil
}

// Now implements Store.
func (o *Overlay) Now(ctx context.Context) (time.Time, error) { return o.base.Now(ctx) }

package server

import (
	"context"
	"maps"
	"sync"
	"time"

	"tidewater/catalog"
)

// knownFoldersFor is how long OtherFolders uses one reading of the catalog. A reading takes three
// requests for each table, and the tables of a broker are all cleaned at about the same time.
const knownFoldersFor = time.Minute

// knownFolders is the last such reading. Its maps have the folder of each table's files, by the
// folder of its pointers. A dropped table has "".
type knownFolders struct {
	mu      sync.Mutex
	read    time.Time // when the last reading ended
	folders map[string]string
	// reading is closed when the running reading ends, and nil without one. written has the pointers
	// that this server has written since that reading began.
	reading chan struct{}
	written map[string]string
}

// update applies a pointer that this server has written.
func (k *knownFolders) update(dir, folder string, dropped bool) {
	if dropped {
		folder = ""
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, folders := range []map[string]string{k.folders, k.written} {
		if folders != nil {
			folders[dir] = folder
		}
	}
}

// refresh reads the folders if they are too old. One caller reads. The others use the last reading
// meanwhile, and wait only if there is none.
func (k *knownFolders) refresh(ctx context.Context, now func() time.Time, read func(context.Context) (*living, error)) error {
	k.mu.Lock()
	for k.folders == nil && k.reading != nil {
		ended := k.reading
		k.mu.Unlock()
		select {
		case <-ended:
		case <-ctx.Done():
			return ctx.Err()
		}
		k.mu.Lock()
	}
	if k.folders != nil && (k.reading != nil || now().Sub(k.read) <= knownFoldersFor) {
		k.mu.Unlock()
		return nil
	}
	k.reading, k.written = make(chan struct{}), map[string]string{}
	k.mu.Unlock()

	all, err := read(ctx)

	k.mu.Lock()
	defer k.mu.Unlock()
	if err == nil {
		maps.Copy(all.folders, k.written) // the reading may have passed these tables before
		k.read, k.folders = now(), all.folders
	}
	close(k.reading)
	k.reading, k.written = nil, nil
	return err
}

// OtherFolders returns the folders of all tables but one, for tablefs.Folder. It may lack what
// other servers have changed in the last minute, and during the reading before that.
func (s *Server) OtherFolders(ctx context.Context, except catalog.Ident) (folders []string, _ error) {
	k, own := &s.known, s.tableSeries(except).dir
	if err := k.refresh(ctx, s.cfg.Now, s.living); err != nil {
		return nil, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for dir, folder := range k.folders {
		if dir != own && folder != "" {
			folders = append(folders, folder)
		}
	}
	return folders, nil
}

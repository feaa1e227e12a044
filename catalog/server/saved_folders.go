package server

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"time"
)

// PrepareDelegation saves its reading of all folders. One user's tables can make the first reading
// after a start take minutes, and all loads with access delegation would wait for it. With the
// saved one, they wait for readingWaitMax, and then use it if it is within readingAgeMax. It lacks
// the pointers that this server wrote between the save and the restart, so no deletion uses it.

// savedFolders is the content of Config.SavedFolders.
type savedFolders struct {
	Root, Prefix string
	Incarnation  uint64
	Read         time.Time
	Tables       [][2]string // the folders of each table's pointers, and of its files
}

// loadFolders ignores a damaged reading, and that of another catalog.
func (s *Server) loadFolders(encoded []byte) {
	var saved savedFolders
	if gob.NewDecoder(bytes.NewReader(encoded)).Decode(&saved) != nil ||
		saved.Root != s.cfg.Root || saved.Prefix != s.cfg.Prefix || saved.Incarnation != s.cfg.Incarnation {
		return
	}
	s.known.saved, s.known.savedAt = folderMap{}, saved.Read
	for _, t := range saved.Tables {
		s.known.saved[t[0]] = knownFolder{folder: t[1]}
	}
}

// saveFolders saves the last reading, unless moved tables have made it too large to copy.
func (s *Server) saveFolders() {
	if s.cfg.SaveFolders == nil {
		return
	}
	k := &s.known
	k.mu.Lock()
	saved, fits := savedFolders{Root: s.cfg.Root, Prefix: s.cfg.Prefix, Incarnation: s.cfg.Incarnation, Read: k.read}, k.bytes <= 2*k.bytesMax
	for dir, known := range k.folders {
		saved.Tables = append(saved.Tables, [2]string{dir, known.folder})
	}
	k.mu.Unlock()
	var encoded bytes.Buffer
	if fits && gob.NewEncoder(&encoded).Encode(saved) == nil {
		s.cfg.SaveFolders(encoded.Bytes())
	}
}

// refreshUnlessSaved is refreshFoldersBriefly for a caller that can use the saved reading.
func (s *Server) refreshUnlessSaved(ctx context.Context) error {
	k := &s.known
	k.mu.Lock()
	recent := k.saved != nil && s.cfg.Now().Sub(k.savedAt) <= readingAgeMax
	k.mu.Unlock()
	if !recent {
		return s.refreshFoldersBriefly(ctx)
	}
	if err := s.refreshFoldersOrGiveUp(ctx); !errors.Is(err, errStillReading) {
		return err
	}
	return nil
}

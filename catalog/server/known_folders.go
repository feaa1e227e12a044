package server

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/catalog"
	"tidewater/internal/guard"
	"tidewater/internal/limit/fair"
)

// knownFoldersFor returns how long OtherFolders uses one reading of a catalog with so many tables:
// a minute for each hundred, and from one to ten minutes. A reading lists the pointers, and reads
// those that other servers have written since the last one. A hundred tables have three pages of
// pointers.
func knownFoldersFor(tables int) time.Duration {
	return time.Duration(min(max(tables/100, 1), 10)) * time.Minute
}

// knownFolder is the folder of a table's files by its pointer of some number. A dropped table has
// "".
type knownFolder struct {
	number uint64
	folder string
	view   bool
	topic  string
}

// folderMap has the folders of tables, by the folder of their pointers.
type folderMap map[string]knownFolder

// knownFolders is the last such reading.
type knownFolders struct {
	mu      sync.Mutex
	read    time.Time // when the last reading ended
	folders folderMap
	// partial has what readings found that failed since then. A large catalog may take longer to read
	// than a request has.
	partial folderMap
	// saved is the last reading before the start, until there is a new one (saved_folders.go).
	saved   folderMap
	savedAt time.Time
	// reading is closed when the running reading ends, and nil without one. written has the pointers
	// that this server has written since that reading began.
	reading chan struct{}
	written folderMap
	// bytes estimates the memory of a reading: that of the last one, and of the names added since.
	bytes int64
	// bytesMax is constant: see admitName.
	bytesMax int64
	last     fair.LastPart // of bytesMax
	// postponed counts the deletions of old metadata files that wait for a reading.
	postponed atomic.Int32
}

// nameBytes estimates the memory for a name in a folderMap. A commit can move a table to a folder
// with a key of any length, so the next reading may find more.
func nameBytes(dir, folder string) int64 {
	const entryBytes = 128
	return int64(entryBytes + len(dir) + len(folder))
}

// movedFactor is how many times its first nameBytes a name can take with the longest folder.
const movedFactor = 8

// namespaceNameBytes is what a namespace counts in knownFolders.bytes. That is far more than its
// memory, because each user's list of namespaces passes over those of all users.
const namespaceNameBytes = 3 << 10

// admitName refuses a name that the catalog has never had, if the others take too much memory. It
// admits callers in this process, and clients that may use any file.
func (k *knownFolders) admitName(ctx context.Context) error {
	client, ok := ctx.Value(clientKey{}).(Client)
	if !ok {
		return nil
	}
	const nameBytesMax = 3 << 10
	user, _ := client.User() // the request has passed its checks
	k.mu.Lock()
	who, growth := fair.Client{User: user}, fair.Growth{Used: k.bytes, More: nameBytesMax, Limit: k.bytesMax}
	// One user can exceed the limit by moving its tables to long folders. Others keep their rations.
	fits := k.bytes <= movedFactor*k.bytesMax && k.last.Fits(who, growth)
	if fits {
		k.last.Add(who, growth)
	}
	k.mu.Unlock()
	if fits || client.May(AnyFile, Target{}) == nil {
		return nil
	}
	return fmt.Errorf("%w: the catalog has too many names of tables, views and namespaces, including dropped ones: "+
		"use the name of a dropped one, ask an administrator to create it, or raise the brokers' memory", catalog.ErrDenied)
}

// update applies a pointer that this server has written.
func (k *knownFolders) update(dir string, r record, folder string) {
	known := knownFolder{r.Number, folder, r.View, r.Topic}
	if r.Dropped {
		known = knownFolder{} // the next reading checks whether the table is being renamed
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if r.Number == 1 {
		k.bytes += nameBytes(dir, folder)
	}
	for _, folders := range []folderMap{k.folders, k.written, k.saved} {
		if folders != nil {
			folders[dir] = known
		}
	}
}

// addNamespace counts a new name of a namespace, until the next reading does.
func (k *knownFolders) addNamespace() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.bytes += namespaceNameBytes
}

// begunReading is what a reading starts with.
type begunReading struct {
	last   folderMap // what earlier readings have found
	recent bool      // one of them has succeeded within readingAgeMax
}

// begin begins a reading if the folders are too old, and returns nil otherwise. One caller reads,
// with readFolders. The others use the last reading meanwhile, and wait only if there is none.
func (k *knownFolders) begin(ctx context.Context, now func() time.Time) (*begunReading, error) {
	k.mu.Lock()
	for k.folders == nil && k.reading != nil {
		ended := k.reading
		k.mu.Unlock()
		select {
		case <-ended:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		k.mu.Lock()
	}
	defer k.mu.Unlock()
	if k.folders != nil && (k.reading != nil || now().Sub(k.read) <= knownFoldersFor(len(k.folders))) {
		return nil, nil
	}
	k.reading, k.written = make(chan struct{}), folderMap{}
	last := folderMap{}
	maps.Copy(last, k.folders)
	maps.Copy(last, k.partial)
	return &begunReading{last, k.folders != nil && now().Sub(k.read) <= readingAgeMax}, nil
}

// readFolders does and ends the reading that the caller has begun.
func (s *Server) readFolders(ctx context.Context, last folderMap) error {
	// A panic must end the reading too, or no other would ever begin.
	var all folderMap
	var namespaces int
	err := guard.Call(func() error {
		found, err := s.living(ctx, last)
		if found != nil {
			all, namespaces = found.folders, found.namespaces
		}
		return err
	})

	k := &s.known
	k.mu.Lock()
	defer k.mu.Unlock()
	if err == nil {
		maps.Copy(all, k.written) // the reading may have passed these tables before
		k.saved = nil
		k.read, k.folders, k.partial, k.bytes = s.cfg.Now(), all, nil, int64(namespaces)*namespaceNameBytes
		for dir, known := range all {
			k.bytes += nameBytes(dir, known.folder)
		}
	} else if all != nil {
		k.partial = all
	}
	close(k.reading)
	k.reading, k.written = nil, nil
	return err
}

// OtherFolders returns the folders of all tables but one, for tablefs.Folder. It may lack what
// other servers have changed within knownFoldersFor, and during the reading before that. Commits
// wait for the caller, and another user's tables can make a reading long. So OtherFolders returns
// catalog.ErrUnavailable after readingWaitMax, while the reading goes on.
func (s *Server) OtherFolders(ctx context.Context, except catalog.Ident) ([]string, error) {
	k, own := &s.known, s.tableSeries(except).dir
	refresh := s.refreshFoldersOrGiveUp
	if s.cfg.Concurrent == nil { // such a server starts no goroutines
		refresh = s.refreshFolders
	}
	if err := refresh(ctx); err != nil {
		return nil, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.folders.except(own), nil
}

var errStillReading = fmt.Errorf("%w: it is still reading the folders of all tables", catalog.ErrUnavailable)

func (s *Server) refreshFoldersOrGiveUp(ctx context.Context) error {
	brief, stop := context.WithTimeout(ctx, readingWaitMax)
	defer stop()
	begun, err := s.known.begin(brief, s.cfg.Now)
	if begun != nil {
		select {
		case err = <-s.readFoldersAlone(begun.last):
		case <-brief.Done():
			err = brief.Err()
		}
	}
	if err != nil && brief.Err() != nil && ctx.Err() == nil {
		return errStillReading
	}
	return err
}

// refreshFolders reads the folders of all tables, if the last reading is too old.
func (s *Server) refreshFolders(ctx context.Context) error {
	begun, err := s.known.begin(ctx, s.cfg.Now)
	if begun == nil {
		return err
	}
	// The reading is for all clients, and has many goroutines. A request's memory is for one of each.
	return s.readFolders(context.WithValue(ctx, reservationKey{}, (*reservation)(nil)), begun.last)
}

// A client waits readingWaitMax for a new reading if the last one is within readingAgeMax.
// readingTimeMax ends a reading for which nobody waits.
const (
	readingWaitMax = 2 * time.Second
	readingAgeMax  = time.Hour
	readingTimeMax = 10 * time.Minute
)

// PrepareDelegationEvery is how often a broker calls PrepareDelegation.
const PrepareDelegationEvery = readingAgeMax / 3

// PrepareDelegation reads the folders of all tables, if clients can get access to files. Without a
// recent reading, a client's load would wait for one that passes over the tables of all users.
func (s *Server) PrepareDelegation(ctx context.Context) error {
	if s.cfg.Sessions == nil && s.cfg.Signer == nil {
		return nil
	}
	err := s.refreshFolders(ctx)
	if err == nil {
		s.saveFolders()
	}
	return err
}

// refreshFoldersBriefly is refreshFolders for a client that waits. Another user's tables can make a
// reading long. It then goes on alone, and this caller uses the last one, as all other callers do.
func (s *Server) refreshFoldersBriefly(ctx context.Context) error {
	k := &s.known
	begun, err := k.begin(ctx, s.cfg.Now)
	if begun == nil {
		return err
	}
	var enough <-chan time.Time
	if begun.recent {
		enough = time.After(readingWaitMax)
	}
	select {
	case err := <-s.readFoldersAlone(begun.last):
		return err
	case <-enough:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// readFoldersAlone is readFolders on a goroutine that no caller can end.
func (s *Server) readFoldersAlone(last folderMap) <-chan error {
	ended := make(chan error, 1)
	go func() {
		ctx, stop := context.WithTimeout(context.Background(), readingTimeMax)
		defer stop()
		err := s.readFolders(ctx, last)
		if ended <- err; err != nil {
			s.cfg.Log.Warn("failed to read the folders of all tables", "error", err)
		}
	}()
	return ended
}

// overlapping returns where the pointers are of the other tables whose folders overlap with one.
func (k *knownFolders) overlapping(folder, own string) (dirs []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	folders := k.folders
	if folders == nil {
		folders = k.saved
	}
	for dir, known := range folders {
		if dir != own && overlap(known.folder, folder) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// views returns where the pointers of views are.
func (k *knownFolders) views() (dirs []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for dir, known := range k.folders {
		if known.view {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// topics returns the topics of tables, by the folder of their pointers.
func (k *knownFolders) topics() map[string]string {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := map[string]string{}
	for dir, known := range k.folders {
		if known.topic != "" {
			all[dir] = known.topic
		}
	}
	return all
}

// overlap reports whether two folders are the same, or one is inside the other. "" is no folder.
func overlap(a, b string) bool {
	return a != "" && b != "" && (strings.HasPrefix(a, b) || strings.HasPrefix(b, a))
}

// except returns the folders of all tables but the one with its pointers in dir.
func (m folderMap) except(dir string) (folders []string) {
	for other, known := range m {
		if other != dir && known.folder != "" {
			folders = append(folders, known.folder)
		}
	}
	return folders
}

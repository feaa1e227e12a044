// Package loglevel decides which lines of a process's log are written, by the package
// that they come from, and lets that be changed while the process runs.
//
// A Levels stands between slog.Logger and the handler that writes. It has a logger for
// each package that writes lines, named as its path in the tree with dots, since Kafka's
// tools take no slash, and Root for all. A logger without a level of its own has that of
// the packages above it, and last Root's.
//
// It is a leaf. Nothing survives the process.
package loglevel

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// Root is the logger of all packages.
const Root = "root"

// module is what the paths of the tree's packages begin with.
const module = "tidewater/"

// Names returns the loggers that exist. "broker" stands for all packages in that folder.
func Names() []string {
	return []string{
		Root, "broker", "broker.access", "broker.admin", "broker.bucket", "broker.bucket.checker", "broker.bucket.moving",
		"broker.cluster", "broker.coordinator", "broker.coordinator.group", "broker.coordinator.share",
		"broker.coordinator.txn", "broker.coordinatorhost",
		"broker.deadletters", "broker.kafka", "broker.log.journal", "broker.log.multiraft", "broker.log.partition",
		"broker.log.shared", "broker.membership", "broker.peer", "broker.policies", "broker.registry",
		"broker.replicas", "broker.tables", "broker.topics", "catalog.server",
		"console", "iceberg.commit", "iceberg.history", "iceberg.snapshot", "iceberg.translate", "iceberg.worker",
		"internal.disk", "internal.httpserver", "link", "link.fetcher", "readreplica.follower",
		"recovery.failover", "recovery.mount", "recovery.offline", "schema", "security.certfile", "security.kerberos",
		"server", "tiering.move", "transform",
	}
}

type level struct {
	word string
	slog.Level
}

// levels are the words for levels, Kafka's, from the one that writes most on.
var levels = []level{{"TRACE", slog.LevelDebug - 4}, {"DEBUG", slog.LevelDebug}, {"INFO", slog.LevelInfo},
	{"WARN", slog.LevelWarn}, {"ERROR", slog.LevelError}, {"FATAL", slog.LevelError + 4}}

// Levels are the levels of all loggers. All methods are safe for concurrent use.
type Levels struct {
	out slog.Handler

	mu  sync.Mutex // held by those who change now
	now atomic.Pointer[setting]
}

// setting is never changed.
type setting struct {
	of    map[string]slog.Level // Root's, and those that loggers have of their own
	least slog.Level            // of all of them
}

// Over makes Levels for what out writes. Root's is the lowest that out lets through.
func Over(out slog.Handler) *Levels {
	l := &Levels{out: out}
	root := slices.IndexFunc(levels, func(one level) bool { return out.Enabled(context.Background(), one.Level) })
	if root < 0 {
		root = len(levels) - 1
	}
	l.set(map[string]slog.Level{Root: levels[root].Level})
	return l
}

func (l *Levels) set(of map[string]slog.Level) {
	l.now.Store(&setting{of: of, least: slices.Min(slices.Collect(maps.Values(of)))})
}

// Logger writes by these levels.
func (l *Levels) Logger() *slog.Logger { return slog.New(&handler{l.out, l}) }

// Level is the word for the level that holds for a logger of Names.
func (l *Levels) Level(name string) string {
	at := l.now.Load().level(name)
	for _, one := range levels {
		if one.Level >= at {
			return one.word
		}
	}
	return levels[len(levels)-1].word
}

// Change is what is to become of a logger.
type Change struct {
	Name, Level string
	Unset       bool // it has no level of its own any more; Level does not matter
}

// Alter makes all changes or, if one cannot be, none. The error says what would do.
func (l *Levels) Alter(changes []Change, validateOnly bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	of := maps.Clone(l.now.Load().of)
	for _, c := range changes {
		if !slices.Contains(Names(), c.Name) {
			return fmt.Errorf("there is no logger %q: want one of %s", c.Name, strings.Join(Names(), ", "))
		}
		if c.Unset {
			if c.Name == Root {
				return fmt.Errorf("the logger %s always has a level: set another instead of removing it", Root)
			}
			delete(of, c.Name)
			continue
		}
		at, err := parse(c.Level)
		if err != nil {
			return fmt.Errorf("logger %s: %w", c.Name, err)
		}
		of[c.Name] = at
	}
	if !validateOnly {
		l.set(of)
	}
	return nil
}

func parse(word string) (slog.Level, error) {
	var words []string
	for _, one := range levels {
		if strings.EqualFold(strings.TrimSpace(word), one.word) {
			return one.Level, nil
		}
		words = append(words, one.word)
	}
	return 0, fmt.Errorf("there is no level %q: want one of %s", word, strings.Join(words, ", "))
}

// level is that of a package, or of the nearest above it that has one.
func (s *setting) level(name string) slog.Level {
	for {
		if at, ok := s.of[name]; ok {
			return at
		}
		i := strings.LastIndexByte(name, '.')
		if i < 0 {
			return s.of[Root]
		}
		name = name[:i]
	}
}

type handler struct {
	slog.Handler
	l *Levels
}

// Enabled is asked for every line, also those that are not written, and is cheap.
func (h *handler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= h.l.now.Load().least
}

func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	if s := h.l.now.Load(); len(s.of) > 1 && r.Level < s.level(packageOf(r.PC)) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &handler{h.Handler.WithAttrs(attrs), h.l}
}

func (h *handler) WithGroup(name string) slog.Handler {
	return &handler{h.Handler.WithGroup(name), h.l}
}

// packageOf is the logger of the package that a line comes from.
func packageOf(pc uintptr) string {
	frame, _ := runtime.CallersFrames([]uintptr{pc}).Next()
	name, ours := strings.CutPrefix(frame.Function, module)
	if !ours {
		return Root
	}
	name, _, _ = strings.Cut(name, "[") // types of a generic function have paths, too
	slash := strings.LastIndexByte(name, '/') + 1
	if dot := strings.IndexByte(name[slash:], '.'); dot >= 0 {
		return strings.ReplaceAll(name[:slash+dot], "/", ".")
	}
	return Root
}

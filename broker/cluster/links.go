package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The controller keeps what a cluster link is, and the states of its mirror topics (mirrors.go).
// It keeps no position and no secret. Package link does the work.

const (
	kindSetLink    = 34
	kindDeleteLink = 35

	// linksMax limits the links of a cluster. Each has connections on every broker.
	linksMax = 64
)

var linkTable = table[string, *Link]{
	tableInfo: tableInfo{letter: 'h', title: "cluster links", commands: map[uint64]func() Command{
		kindSetLink:    func() Command { return &SetLink{} },
		kindDeleteLink: func() Command { return &DeleteLink{} },
	}},
	rows:  func(v *View) *map[string]*Link { return &v.links },
	key:   textKeys,
	codec: withKey(func(l *Link) string { return l.Name }),
}

// Link is a cluster link. Values in a View are shared, and must not be changed.
type Link struct {
	Name string `cbor:"1,keyasint,omitempty"`
	// Revision is the Index of the command that stored this value.
	Revision uint64 `cbor:"2,keyasint,omitempty"`

	// Source has addresses of the source's brokers, and SourceCluster the id that they must report.
	Source        []string `cbor:"3,keyasint,omitempty"`
	SourceCluster string   `cbor:"4,keyasint,omitempty"`
	// Keys names an entry of the brokers' link-keys-file; empty is no login.
	Keys string `cbor:"5,keyasint,omitempty"`
	// Registry is the URL of the source's schema registry; empty copies no schemas.
	Registry string `cbor:"6,keyasint,omitempty"`

	// Topics, Prefixes and Exclude select the topics that get a mirror. Deleted are those whose
	// mirror a user has deleted. The link does not create them again by itself.
	Topics   []string `cbor:"7,keyasint,omitempty"`
	Prefixes []string `cbor:"8,keyasint,omitempty"`
	Exclude  []string `cbor:"9,keyasint,omitempty"`
	Deleted  []string `cbor:"10,keyasint,omitempty"`

	// Tiered, Table and Configs decide the properties of the mirror topics.
	Tiered  bool              `cbor:"11,keyasint,omitempty"`
	Table   bool              `cbor:"12,keyasint,omitempty"`
	Configs map[string]string `cbor:"13,keyasint,omitempty"`
	ACLs    bool              `cbor:"14,keyasint,omitempty"`
	// BytesPerSecond limits the fetches of all brokers together; 0 is no limit.
	BytesPerSecond int64 `cbor:"15,keyasint,omitempty"`

	// Paused: no broker contacts the source by itself. Cause says why, unless a user has paused it.
	Paused bool   `cbor:"16,keyasint,omitempty"`
	Cause  string `cbor:"17,keyasint,omitempty"`
}

// KeepsHistory reports whether the mirror topics ignore the source's retention and log start.
func (l *Link) KeepsHistory() bool { return l.Tiered || l.Table }

func (l *Link) revision() uint64 {
	if l == nil {
		return 0
	}
	return l.Revision
}

// Link finds a link, nil if there is none.
func (v *View) Link(name string) *Link { return v.links[name] }

// Links lists the links by name.
func (v *View) Links() []*Link {
	return slices.SortedFunc(maps.Values(v.links), func(a, b *Link) int { return strings.Compare(a.Name, b.Name) })
}

// ErrLinkChanged reports that a link or a mirror is no longer the one that the caller has read.
var ErrLinkChanged = errors.New("the link was changed meanwhile: look at it with 'tidewater link describe', and try again")

// SetLink stores a link. l.Revision must be that of the link that it replaces, or 0 for a new one.
// Otherwise the error is ErrLinkChanged.
func (c *Controller) SetLink(ctx context.Context, l Link) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		if p.v.links[l.Name].revision() != l.Revision {
			return nil, ErrLinkChanged
		}
		if l.Revision == 0 {
			if err := p.checkCount(len(p.v.links)+1, linksMax, "links"); err != nil {
				return nil, err
			}
		}
		return &SetLink{l}, p.ready()
	})
	return err
}

// DeleteLink removes a link, if it still has its revision. Its mirror topics become ordinary ones.
func (c *Controller) DeleteLink(ctx context.Context, l *Link) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		if p.v.links[l.Name].revision() != l.Revision {
			return nil, ErrLinkChanged
		}
		return &DeleteLink{l.Name, l.Revision}, nil
	})
	return err
}

// SetLink stores a link if the present one has its revision; 0 is none.
type SetLink struct {
	Link Link `cbor:"1,keyasint"`
}

func (c *SetLink) kind() uint64 { return kindSetLink }

func (c *SetLink) apply(s *state) (any, error) {
	if s.v.links[c.Link.Name].revision() != c.Link.Revision {
		return nil, fmt.Errorf("%w: link %s", ErrConflict, c.Link.Name)
	}
	s.putLink(c.Link)
	return nil, nil
}

func (s *state) putLink(l Link) {
	l.Revision = uint64(s.v.applied)
	linkTable.put(s, l.Name, &l)
}

// DeleteLink removes a link with its mirrors if it has the revision Expected.
type DeleteLink struct {
	Name     string `cbor:"1,keyasint,omitempty"`
	Expected uint64 `cbor:"2,keyasint,omitempty"`
}

func (c *DeleteLink) kind() uint64 { return kindDeleteLink }

func (c *DeleteLink) apply(s *state) (any, error) {
	if s.v.links[c.Name].revision() != c.Expected {
		return nil, fmt.Errorf("%w: link %s", ErrConflict, c.Name)
	}
	mirrors := s.v.Mirrors(c.Name)
	for _, m := range mirrors {
		if err := m.CheckNotSwitching(); err != nil {
			return nil, err
		}
	}
	for _, m := range mirrors {
		mirrorTable.remove(s, m.Topic)
		s.raiseConfigVersion(m.Topic)
	}
	s.disownACLs(s.v.CopiedACLs(c.Name)...)
	linkTable.remove(s, c.Name)
	return nil, nil
}

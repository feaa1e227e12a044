package server

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"tidewater/catalog"
)

// A table is detached if it was made from a topic, and is not that topic's table now. It keeps its
// rows until a user drops it. Iceberg's specification has neither of these:
//
//	catalog.HeaderExternal               a list says which tables are detached
//	DELETE …/{table}?unlessWritten=true  refuses to drop the table of a topic

// DetachedTable is a table that its topic has left.
type DetachedTable struct {
	Ident catalog.Ident
	// Topic is the name whose ACLs apply. Reason is the result of Config.Detached.
	Topic, Reason string
}

// whyDetached returns the result of Config.Detached, or "" for a table that an engine has made.
func (s *Server) whyDetached(ident catalog.Ident, topic string) string {
	if topic == "" || s.cfg.Detached == nil {
		return ""
	}
	return s.cfg.Detached(ident, topic)
}

// DetachedTables returns the detached tables of all namespaces, by name. It checks no ACL, and may
// lack the recent changes of other servers, as OtherFolders does.
func (s *Server) DetachedTables(ctx context.Context) (all []DetachedTable, _ error) {
	if err := s.refreshFoldersBriefly(ctx); err != nil {
		return nil, err
	}
	for dir, topic := range s.known.topics() {
		ident := s.identAt(dir)
		if reason := s.whyDetached(ident, topic); reason != "" {
			all = append(all, DetachedTable{ident, topic, reason})
		}
	}
	slices.SortFunc(all, func(a, b DetachedTable) int { return strings.Compare(a.Ident.String(), b.Ident.String()) })
	return all, nil
}

// refuseIfWritten applies the parameter unlessWritten to the table with the pointer e.
func (s *Server) refuseIfWritten(r *http.Request, e *entry) error {
	if topic := e.record.Topic; r.URL.Query().Get("unlessWritten") == "true" && topic != "" && s.whyDetached(identOf(r), topic) == "" {
		return fmt.Errorf("%w: topic %s writes the table; first delete the topic, or set tidewater.iceberg.mode=disabled", catalog.ErrInvalid, topic)
	}
	return nil
}

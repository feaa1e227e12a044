package tables

import (
	"fmt"
	"time"

	"tidewater/catalog/glue"
)

// ExternalState is the state of a table that is in an external catalog, or is published to Glue.
type ExternalState struct {
	// Table is its name there, or empty if that is unknown.
	Table string
	// Error says why the last commit or publication there has failed, or is empty.
	Error string
	// Published is a time at which the table had no row that Glue lacks. It is zero until this broker
	// has published the table.
	Published time.Time
}

// ExternalStates returns, by topic, the state in other catalogs of the tables that this broker
// writes or cannot start.
func (t *Tables) ExternalStates() map[string]ExternalState {
	all := map[string]ExternalState{}
	for _, one := range t.all() {
		if e, ok := one.externalState(); ok {
			all[one.name] = e
		}
	}
	view := t.cfg.View()
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, f := range t.unstarted {
		if topic := view.Topic(id); topic != nil && f.shared != "" {
			all[topic.Name] = ExternalState{Error: f.Cause}
		}
	}
	return all
}

func (t *tableWriter) externalState() (e ExternalState, ok bool) {
	status, err := t.loop.Status()
	p := &t.publication
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case t.external != "" && status.Offsets.Loaded(): // before, the number in its name is unknown
		e.Table = status.Table.String()
	case t.external != "":
	case p.to == "":
		return e, false
	default:
		e.Table, e.Published, err = glue.NameOf(t.ident).String(), p.publishedAt, p.err
		if p.failingSince.IsZero() {
			err = nil // the table does not exist yet
		}
	}
	if err != nil {
		e.Error = fmt.Sprintf("%.1000s", err.Error())
	}
	return e, true
}

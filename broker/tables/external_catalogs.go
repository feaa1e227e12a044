package tables

import (
	"context"
	"errors"
	"fmt"
	"math"

	icetable "github.com/apache/iceberg-go/table"
	"golang.org/x/sync/semaphore"

	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/catalog/external"
	"tidewater/catalog/server"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// externalCatalogs connects the tables of a broker with its external catalogs.
type externalCatalogs struct {
	t        *Tables
	catalogs *external.Catalogs
	// publishing has room for the publications that may run at once, by catalog. So one that hangs
	// stops no other. The runs that publish to none have the key "".
	publishing map[string]*semaphore.Weighted
	// large has the publish.Publisher.Large of each catalog, with the same keys.
	large map[string]*semaphore.Weighted
	// loading has the turns of clients' loads. Each decodes metadata of its own, which are in no pool
	// until the load returns.
	loading *fair.Capped
}

// userLoadsMax limits the loads of one user in one external catalog.
const userLoadsMax = 4

func openExternalCatalogs(t *Tables) (*externalCatalogs, error) {
	catalogs, err := external.Open(t.cfg.External)
	publishing := map[string]*semaphore.Weighted{"": semaphore.NewWeighted(publishingMax)}
	large := map[string]*semaphore.Weighted{"": semaphore.NewWeighted(1)}
	for _, e := range t.cfg.External {
		publishing[e.Name], large[e.Name] = semaphore.NewWeighted(publishingMax), semaphore.NewWeighted(1)
	}
	return &externalCatalogs{t: t, catalogs: catalogs, publishing: publishing, large: large, loading: fair.NewTurns(math.MaxInt32, userLoadsMax)}, err
}

func (x *externalCatalogs) owner(topic record.TopicID) snapshot.Owner {
	return snapshot.Owner{Topic: topic, Incarnation: uint64(x.t.cfg.Layout.Incarnation)}
}

func ownedBy(meta icetable.Metadata, topic record.TopicID) bool {
	owner, _ := snapshot.OwnerOf(meta)
	return owner == topic
}

var errFenced = errors.New("a restored or promoted cluster has taken the table over")

// mayWrite stops this cluster's commits before its successor has fenced it in each catalog.
func (x *externalCatalogs) mayWrite() error {
	if x.t.cfg.Fenced() {
		return errFenced
	}
	return nil
}

// session starts a topic's session in a catalog. With a nil mayWrite it only reads.
func (x *externalCatalogs) session(topic record.TopicID, name string, ident catalog.Ident, mayWrite func() error) (*external.Session, error) {
	// The other catalog chooses a table's location. Reserved keeps it away from this cluster's objects.
	return x.catalogs.Session(external.SessionConfig{Catalog: name, Namespace: ident.Namespace, Reserved: x.t.warehouse().files.Root,
		Owns: func(meta icetable.Metadata) bool { return ownedBy(meta, topic) }, MayWrite: mayWrite})
}

// loadedTable is a topic's table for a reader, with the catalog and the store that have it.
type loadedTable struct {
	table   *catalog.Table
	catalog catalog.Catalog
	files   tablefs.FS
	session *external.Session // nil in the cluster's own catalog
}

// loadTable loads a topic's table from whichever catalog has it. The error is catalog.ErrNoTable if
// the topic has no table yet.
func (x *externalCatalogs) loadTable(ctx context.Context, topic *cluster.Topic) (v *loadedTable, err error) {
	p, ident := x.t.warehouse(), x.t.tableOf(topic)
	if name := x.t.cfg.Settings(topic).Iceberg.Catalog; name != "" {
		session, err := x.session(topic.ID, name, ident, nil)
		if err != nil {
			return nil, err
		}
		// There the table's name may have a number, so it is found by its owner.
		v = &loadedTable{catalog: session, files: session.Files(), session: session}
		if v.table, err = commit.FindExternal(ctx, session, ident, topic.ID); err != nil {
			return nil, err
		}
		return v, nil
	}
	v = &loadedTable{catalog: p.catalog, files: p.files}
	if v.table, err = p.catalog.LoadTable(ctx, ident); err != nil {
		return nil, fmt.Errorf("load table %s: %w", ident, err)
	}
	// Two topics may stand for one name (a.b and a_b), and a deleted topic may have left its table.
	if !ownedBy(v.table.Metadata, topic.ID) {
		return nil, fmt.Errorf("%w: %s does not belong to topic %s", catalog.ErrNoTable, ident, topic.Name)
	}
	return v, nil
}

// list implements server.Config.ExternalTables.
func (x *externalCatalogs) list() (all []server.ExternalTable) {
	view := x.t.cfg.View()
	if view == nil { // a read replica has not read its source's metadata yet
		return nil
	}
	for _, topic := range view.Topics() {
		// Each engine that connects causes a call, so most topics must cost little.
		if topic.Configs[topicconfig.TableCatalog] == "" {
			continue
		}
		if s := x.t.cfg.Settings(topic).Iceberg; s.On() {
			all = append(all, server.ExternalTable{Ident: Ident(topic.Name, s.Namespace), Catalog: s.Catalog})
		}
	}
	return all
}

// load implements server.Config.External. It passes on none of the broker's credentials, since they
// can write.
func (x *externalCatalogs) load(ctx context.Context, on server.Load) (*catalog.Table, error) {
	t := x.t
	// Without a table and without an error, the cluster's own catalog answers the load.
	name := t.topicNamed(on.Ident())
	if name == "" { // also on a read replica that has no view yet
		return nil, nil
	}
	topic := t.cfg.View().TopicByName(name)
	if topic == nil || t.cfg.Settings(topic).Iceberg.Catalog == "" {
		return nil, nil
	}
	// A topic also has the names of renamed tables. In an external catalog no table is renamed.
	first := t.tableOf(topic).Name
	if on.Table != first && !commit.NamesDeadLetters(on.Table, t.tableOf(topic), topic.ID) {
		return nil, fmt.Errorf("%w: %s", catalog.ErrNoTable, on.Ident())
	}
	if err := x.reaches(topic); err != nil {
		return nil, err
	}
	// Commit first and load afterwards, so that the client gets each record that was acked before.
	if _, err := t.freshen(ctx, topic, commit.Demand{User: on.User}); err != nil {
		return nil, fmt.Errorf("%w: the table did not get its topic's newest records: %s", catalog.ErrUnavailable, err.Error())
	}
	// A catalog that hangs must not delay the user's loads in another one.
	turn := x.loading.Reserve(ctx, fair.Client{User: on.User + " in " + t.cfg.Settings(topic).Iceberg.Catalog}, 1)
	if turn == nil {
		return nil, fmt.Errorf("%w: other loads of this user are still running; send fewer at a time", catalog.ErrUnavailable)
	}
	defer turn.Release()
	v, err := x.loadTable(ctx, topic)
	// The name of the dead letters follows from the table's real name, with its number.
	if err == nil && on.Table != first {
		v.table, err = snapshot.DeadLetters(ctx, v.catalog, v.table.Ident, topic.ID)
	}
	if errors.Is(err, catalog.ErrNoTable) {
		return nil, err
	} else if err != nil { // only its text, because the kind of another catalog's error is not the client's
		return nil, fmt.Errorf("%w: %s", catalog.ErrUnavailable, err.Error())
	}
	if v.session == nil { // the topic has just been changed
		return nil, nil
	}
	// The client learns where the files are, and reads them with its own credentials.
	v.table.Config = v.session.Place(v.table)
	return v.table, nil
}

// reaches returns an error if this broker never contacts the external catalog of a topic.
func (x *externalCatalogs) reaches(topic *cluster.Topic) error {
	s := x.t.cfg.Settings(topic).Iceberg
	if x.t.readOnly {
		return fmt.Errorf("%w: the table is in catalog %s, which a read replica does not contact; "+
			"read it there, or through the source cluster", catalog.ErrInvalid, s.Catalog)
	}
	if err := x.t.cfg.External.Allow(external.REST, s.Catalog, s.Namespace); err != nil {
		return fmt.Errorf("%w: the table is in catalog %s: %w", catalog.ErrInvalid, s.Catalog, err)
	}
	return nil
}

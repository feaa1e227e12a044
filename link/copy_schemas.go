package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"tidewater/broker/cluster"
	"tidewater/link/schemas"
	"tidewater/link/source"
)

// schemaCopier returns this broker's copier for a link with a registry.
func (s *Service) schemaCopier(l *cluster.Link) *schemas.Copier {
	v := s.cfg.Controller.View()
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.schemas, func(old *cluster.Link, _ *schemas.Copier) bool { return v.Link(old.Name) != old })
	if s.schemas[l] == nil {
		s.schemas[l] = schemas.New(s.sourceConfig(l), s.cfg.Schemas.Follow)
	}
	return s.schemas[l]
}

// copySchemas copies what the source's registry has now, if the link has one.
func (s *Service) copySchemas(ctx context.Context, l *cluster.Link, _ *source.Client) (notes []string, _ error) {
	if l.Registry == "" {
		return nil, nil
	}
	r, err := s.schemaCopier(l).Copy(ctx, time.Now())
	return listNote("these schemas do not follow", r.Refused), cmp.Or(err, conflictsError(r))
}

// checkSchemas returns an error if a link could not copy its registry with the same ids.
func (s *Service) checkSchemas(ctx context.Context, l *cluster.Link) error {
	if l.Registry == "" {
		return nil
	}
	for _, other := range s.cfg.Controller.View().Links() {
		if other.Name != l.Name && other.Registry != "" && other.Registry != l.Registry {
			return fmt.Errorf("link %s follows the registry %s, and two registries would assign the same ids: omit --source-registry",
				other.Name, other.Registry)
		}
	}
	r, err := schemas.Check(ctx, s.sourceConfig(l), s.cfg.Schemas.Follow)
	return cmp.Or(err, conflictsError(r))
}

func conflictsError(r schemas.Report) error {
	if len(r.Conflicts) == 0 {
		return nil
	}
	return errors.New(listNote("the source's registry has other schemas under ids of this cluster, so records would be decoded wrongly; "+
		"permanently delete the local schemas with these ids", r.Conflicts)[0])
}

// findSchema is for registry.Registry.OnMissing. A record can arrive before its schema, and a table
// must wait for that instead of making the record a dead letter.
func (s *Service) findSchema(ctx context.Context, path string) (err error) {
	for _, l := range s.cfg.Controller.View().Links() {
		switch {
		case l.Registry == "":
		case l.Paused:
			err = fmt.Errorf("the source of link %s may have the schema, but the link is paused: resume it, or remove its --source-registry", l.Name)
		default: // all links follow the same registry
			return s.schemaCopier(l).Find(ctx, time.Now(), path)
		}
	}
	return err
}

package sql

import (
	"context"
	"errors"
	"slices"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/iceberg/scan"
	"tidewater/internal/tablefile"
)

// partOf returns a data file with its delete files. It reads the manifests of delete files when the
// first data file needs them, so a query on newer files does not pay for them.
func (s *source) partOf(ctx context.Context, m ice.ManifestFile, e ice.ManifestEntry) (*scan.Part, error) {
	if s.deletes == nil || !s.deletesListed && e.SequenceNum() <= s.deleted {
		var manifests []ice.ManifestFile
		if s.deletesListed = e.SequenceNum() <= s.deleted; s.deletesListed {
			manifests = s.deleteManifests
		}
		if slices.ContainsFunc(manifests, s.foreign) {
			return nil, errOutside
		}
		var err error
		if s.deletes, err = s.table.IndexDeletes(ctx, manifests, s.bounds.DeletesBytes); err != nil {
			return nil, err
		}
	}
	return s.deletes.Part(m, e)
}

// deletedRows returns the positions of a part's deleted rows, if a broker may read its delete
// files.
func (s *source) deletedRows(ctx context.Context, p *scan.Part) (*dv.RoaringPositionBitmap, error) {
	if p.HasEqualityDeletes() {
		return nil, refuse("An engine has written equality deletes, and the console does not apply these. Use 'tidewater sql', " +
			"or query only newer rows.")
	}
	for path := range p.DeletePaths() {
		if !s.inside(path) {
			return nil, errOutside
		}
	}
	gone, err := s.deletes.Positions(ctx, p)
	return gone, refuseDeletes(err)
}

var errOutside = refuse("An engine has added files from outside the table's location, and the console does not read these.")

// refuseDeletes explains an error that is about the delete files themselves.
func refuseDeletes(err error) error {
	if errors.Is(err, tablefile.ErrRefused) {
		return refuse("The console cannot apply the table's delete files: %v. Use 'tidewater sql', or query only newer rows.", err)
	}
	return err
}

// countLive returns how many of a file's rows are not deleted.
func countLive(rows int64, gone *dv.RoaringPositionBitmap) int64 {
	live := rows
	for position := range gone.Positions() {
		if int64(position) < rows {
			live--
		}
	}
	return live
}

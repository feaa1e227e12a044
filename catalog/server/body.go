package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"tidewater/catalog"
	"tidewater/internal/httpserver"
	"tidewater/internal/tablefile"
)

const (
	// decodeWorkMax bounds the size of a request times how deep its JSON is nested. Iceberg's library
	// reads the inside of a nested column again at each level: without a limit, one megabyte with a
	// depth of 3,000 uses a CPU core for minutes. This much takes about two seconds; the largest
	// requests may be nested eight levels deep, and those of a megabyte 128.
	decodeWorkMax = 8 * bodyBytesMax
	// bodyWeightMax limits the values of a request and the full names of its columns (tablefile.Size).
	// It is enough for 100,000 columns.
	bodyWeightMax = bodyBytesMax
	// updatesMax limits the updates of one commit. Each may take as long as the table has snapshots.
	updatesMax = 10_000
)

// decode reads a JSON body; what is wrong with it is the client's to know.
func decode(r *http.Request, into any) error {
	body, err := io.ReadAll(r.Body)
	if tooLarge := new(http.MaxBytesError); errors.As(err, &tooLarge) || errors.Is(err, catalog.ErrUnavailable) {
		return err
	}
	size := tablefile.Measure(body)
	switch {
	case err != nil:
	case size.Depth*len(body) > decodeWorkMax:
		err = fmt.Errorf("%d bytes of JSON are nested %d levels deep; %d levels are the limit for this size", len(body), size.Depth, decodeWorkMax/len(body))
	case size.Weight > bodyWeightMax:
		err = fmt.Errorf("its values and the full names of its columns count as %d bytes, and %d are the limit: send fewer changes, or use shorter names",
			size.Weight, bodyWeightMax)
	default:
		// The text has its room already. A short one can still stand for many values.
		if err := reservationOf(r.Context()).load("", size.Weight-int64(len(body))); err != nil {
			return err
		}
		err = json.Unmarshal(body, into)
		httpserver.Decoded(r, into)
	}
	if err != nil {
		return fmt.Errorf("%w: body of %s %s: %w", catalog.ErrInvalid, r.Method, r.URL.Path, err)
	}
	return nil
}

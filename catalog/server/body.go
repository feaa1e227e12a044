package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"unicode"
	"unicode/utf8"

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
	// deepMax limits tablefile.Size.Deep of a request, and of the metadata that requests build up.
	deepMax = 32 << 20
	// bodyWeightMax limits the values of a request and the full names of its columns (tablefile.Size).
	bodyWeightMax = bodyBytesMax
	// bodyDepthMax is enough for the 32 levels of a topic's columns, each a list of structs.
	bodyDepthMax = 160
	// bodyValuesMax is enough for 40,000 columns. Each value reserves valueBytes, because the decoder
	// allocates a struct even for a 0 in a list of structs.
	bodyValuesMax, valueBytes = 200_000, 80
	// inDefaultsMax limits the values inside the defaults of nested columns. The library copies them
	// for each level around the column.
	inDefaultsMax = 256
	// updatesMax limits the updates of one commit, and also its requirements. Each may take as long as
	// the table has snapshots.
	updatesMax = 10_000
	// transactionTablesMax limits the tables of a transaction, which keeps all their metadata.
	transactionTablesMax = 1000
)

var errTooDeep = errors.New("its deeply nested columns are too large: use fewer levels or shorter comments, and remove old schemas")

// escapedBytes estimates the length of a text when it is encoded again, as JSON or in an error.
// Some characters take six bytes there.
func escapedBytes(text []byte) int64 {
	n := int64(len(text))
	for len(text) > 0 {
		c, width := utf8.DecodeRune(text)
		if c == '<' || c == '>' || c == '&' || c == utf8.RuneError || c >= unicode.MaxASCII && !unicode.IsPrint(c) {
			n += 5
		}
		text = text[width:]
	}
	return n
}

// decode reads a JSON body; what is wrong with it is the client's to know.
func decode(r *http.Request, into any) error {
	body, err := io.ReadAll(r.Body)
	if tooLarge := new(http.MaxBytesError); errors.As(err, &tooLarge) || errors.Is(err, catalog.ErrUnavailable) {
		return err
	}
	if err := reservationOf(r.Context()).awaitTurn(); err != nil {
		return err
	}
	size, escaped := tablefile.Measure(body), escapedBytes(body)
	depthMax := min(decodeWorkMax/max(int(escaped), 1), bodyDepthMax)
	switch {
	case err != nil:
	case !utf8.Valid(body):
		err = errors.New("it has invalid characters: encode it as UTF-8")
	case escaped > bodyBytesMax:
		err = fmt.Errorf("it has %d bytes when characters such as < are escaped, and %d are the limit: send shorter texts", escaped, bodyBytesMax)
	case size.Depth > depthMax:
		err = fmt.Errorf("%d bytes of JSON are nested %d levels deep; %d levels are the limit for this size", escaped, size.Depth, depthMax)
	case size.Weight > bodyWeightMax:
		err = fmt.Errorf("its values and the full names of its columns count as %d bytes, and %d are the limit: send fewer changes, or use shorter names",
			size.Weight, bodyWeightMax)
	case size.Deep > deepMax:
		err = errTooDeep
	case size.Values > bodyValuesMax:
		err = fmt.Errorf("it has %d values, and %d are the limit: send fewer changes at a time", size.Values, bodyValuesMax)
	case size.InDefaults > inDefaultsMax:
		err = fmt.Errorf("the defaults of its lists, maps and structs hold %d values, and %d are the limit: shorten them", size.InDefaults, inDefaultsMax)
	case size.Pairs > tablefile.PairsMax:
		err = size.CheckWritten()
	default:
		// The text has its room already. A short one can still stand for many values.
		part, counted := reservationOf(r.Context()), max(size.Counted(int(escaped)), size.Values*valueBytes)
		if err := part.load("", counted-int64(len(body))); err != nil {
			return err
		}
		if err := part.checkRoom(counted); err != nil {
			return err
		}
		if late := part.decodeInTurn(r.Context(), func() { err = json.Unmarshal(body, into) }); late != nil {
			return late
		}
		httpserver.Decoded(r, into)
	}
	if err != nil {
		return fmt.Errorf("%w: body of %s %s: %w", catalog.ErrInvalid, r.Method, r.URL.Path, err)
	}
	return nil
}

package httpserver

import (
	"bytes"
	"fmt"
	"io"
)

var errManyFields = fmt.Errorf("send at most %d fields", parametersMax)

// SmallForm limits the fields in the body of a form that needs no login. net/http puts each into
// two maps, which take about 50 times the size of the body.
func SmallForm(body io.ReadCloser) io.ReadCloser { return &smallForm{ReadCloser: body} }

type smallForm struct {
	io.ReadCloser
	separators int
}

// Read implements io.Reader.
func (f *smallForm) Read(p []byte) (int, error) {
	n, err := f.ReadCloser.Read(p)
	if f.separators += bytes.Count(p[:n], []byte("&")); f.separators >= parametersMax {
		return 0, errManyFields
	}
	return n, err
}

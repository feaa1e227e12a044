package vend

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"tidewater/catalog"
	"tidewater/internal/objstore"
)

// On Azure, a session is a user delegation SAS for the folder. It only reads: a SAS has no
// exceptions, so one for writing could overwrite the metadata files. No emulator knows a SAS for a
// folder, so the attacks of vendtest have not run on this code.

// azure issues the sessions of a container.
type azure struct {
	s      *Sessions
	tokens objstore.FolderTokens
}

// signFolder returns a session that reads a folder.
func (a azure) signFolder(ctx context.Context, _, prefix string, _ bool) (Session, error) {
	expires, host := a.s.cfg.Now().Add(a.s.cfg.Life).Truncate(time.Second), a.s.bucket.AccountHost
	token, err := a.tokens(ctx, strings.TrimSuffix(prefix, "/"), expires)
	if err != nil {
		return Session{}, fmt.Errorf("%w: Azure returned no user delegation key: %.500s", catalog.ErrUnavailable, err.Error())
	}
	// PyIceberg knows only the name without the host.
	return Session{Expires: expires, RenewalProperty: "adls.refresh-credentials-endpoint", Properties: map[string]string{
		"adls.sas-token": token, "adls.sas-token." + host: token, "adls.sas-token-expires-at-ms." + host: strconv.FormatInt(expires.UnixMilli(), 10),
	}}, nil
}

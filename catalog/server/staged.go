package server

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"tidewater/catalog"
)

// A table that was prepared with stage-create has no pointer yet, so its engine must say where it
// writes. It does that with a ticket, which the catalog has signed for one user and one table:
//
//	FOLDER.EXPIRY.SIGNATURE
const (
	// stagedParameter has the ticket, in the paths for signatures and for new keys.
	stagedParameter = "staged"
	// stagedLife is how long an engine may write before it commits the table.
	stagedLife = 24 * time.Hour
)

// stagedTicket returns the ticket for the client of a request. expiry is in Unix seconds.
func stagedTicket(cfg *Config, r *http.Request, ident catalog.Ident, folder string, expiry int64) string {
	user, _ := r.Context().Value(clientKey{}).(Client).User() // ServeHTTP sets it
	mac := hmac.New(sha256.New, cfg.Key())
	fmt.Fprintf(mac, "staged table %q %q %q %q %d", user, []string(ident.Namespace), ident.Name, folder, expiry)
	return fmt.Sprintf("%s.%d.%x", folder, expiry, mac.Sum(nil)[:16])
}

// stagedFolder returns the folder of a valid ticket.
func stagedFolder(cfg *Config, r *http.Request, ident catalog.Ident, ticket string) (string, error) {
	folder, rest, _ := strings.Cut(ticket, ".") // see tableFolderName
	number, _, _ := strings.Cut(rest, ".")
	expiry, _ := strconv.ParseInt(number, 10, 64)
	if expiry < cfg.Now().Unix() || !hmac.Equal([]byte(ticket), []byte(stagedTicket(cfg, r, ident, folder, expiry))) {
		return "", fmt.Errorf("%w: this user has not prepared it in that folder within the last %.0f hours; create the table again",
			errNoFolder, stagedLife.Hours())
	}
	return folder, nil
}

package access

import (
	"log/slog"
	"slices"
	"strings"
	"sync"

	"tidewater/security/keyring"
)

// Keys are the keys of metadata-key-file, which encrypt the secrets in the bucket's cluster
// metadata. The file is read at each use, so that a key can be changed without a restart.
type Keys struct {
	File string // empty: there are none, and secrets stay out of the bucket
	Log  *slog.Logger

	mu    sync.Mutex
	last  *keyring.Ring // of the last time when the file was sound
	fault string        // logged last
}

// Ring returns the keys, nil if there are none. If the file cannot be read any more, the keys stay
// as they were: else the next metadata in the bucket would have no passwords.
func (k *Keys) Ring() *keyring.Ring {
	if k.File == "" {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	now, err := keyring.Read(k.File)
	if err != nil {
		if k.fault != err.Error() {
			k.fault = err.Error()
			k.Log.Error("cannot read metadata-key-file; using the keys that it had before", "key", "metadata-key-file", "error", err)
		}
		return k.last
	}
	k.fault = ""
	if k.last != nil && slices.Equal(k.last.IDs(), now.IDs()) {
		return k.last
	}
	if k.last != nil {
		k.Log.Info("metadata-key-file has other keys", "encrypts", now.IDs()[0], "decrypts", strings.Join(now.IDs(), ", "))
	}
	k.last = now
	return now
}

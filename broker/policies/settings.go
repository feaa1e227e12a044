package policies

import (
	"errors"
	"slices"
	"sync"

	"github.com/spf13/pflag"

	"tidewater/internal/setting"
	"tidewater/internal/topicconfig"
	"tidewater/policy"
	"tidewater/security/keyring"
)

// Settings are those of policies.
type Settings struct {
	// PolicyKeyFile has the keys with which masks hash; empty for none.
	PolicyKeyFile string
}

// SetDefaults implements setting.Feature. The defaults are the zero values.
func (s *Settings) SetDefaults() { *s = Settings{} }

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.StringVar(&s.PolicyKeyFile, "policy-key-file", s.PolicyKeyFile,
		"file with the keys for masks that hash, one per line in base64; the same on all brokers, and on those that take over after a disaster")
}

// Validate returns all faults of the settings.
func (s *Settings) Validate() error {
	var f setting.Faults
	_, err := s.loadKeys()
	f.Of("policy-key-file", err)
	return f.Err()
}

// loadKeys returns nil if there is no file.
func (s *Settings) loadKeys() (*keyring.Ring, error) {
	if s.PolicyKeyFile == "" {
		return nil, nil
	}
	return keyring.Read(s.PolicyKeyFile)
}

// HashKeyIDs returns the ids of the keys in PolicyKeyFile.
func (s *Settings) HashKeyIDs() ([]string, error) {
	keys, err := s.loadKeys()
	return keys.IDs(), err
}

// checking lets CheckPolicy compile one rule at a time, because each can allocate 32 MiB. Producers
// never wait for it. broker/kafka lets one request of each user wait here, so users take turns.
var checking sync.Mutex

// CheckPolicy implements cluster.Config.CheckPolicy.
func (s *Settings) CheckPolicy(p topicconfig.Policy) (hashKey string, _ []topicconfig.Fault) {
	var alone []topicconfig.Policy
	for rule := range slices.Chunk(p.Rules, 1) {
		alone = append(alone, topicconfig.Policy{Rules: rule})
	}
	for rule := range slices.Chunk(p.TrialRules, 1) {
		alone = append(alone, topicconfig.Policy{TrialRules: rule})
	}
	var fault topicconfig.Fault
	for _, one := range alone {
		checking.Lock()
		_, err := policy.Compile("", one)
		checking.Unlock()
		if errors.As(err, &fault) {
			return "", []topicconfig.Fault{fault}
		}
	}
	if !p.Hashes() {
		return "", nil
	}
	keys, _ := s.loadKeys() // the error names a path, which is not for clients
	switch ids := keys.IDs(); {
	case len(ids) == 0:
		fault = topicconfig.Fault{Name: topicconfig.PolicyMasks, Reason: "hash needs a key: start all brokers with the same policy-key-file"}
	case p.HashKey == "":
		return ids[0], nil
	case slices.Contains(ids, p.HashKey):
		return p.HashKey, nil
	default:
		fault = topicconfig.Fault{Name: topicconfig.PolicyHashKey, Value: p.HashKey, Reason: "is not in this broker's policy-key-file"}
	}
	return "", []topicconfig.Fault{fault}
}

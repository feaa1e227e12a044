package clusterinit

import (
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"strings"

	"tidewater/security/authority"
)

// hostKey is the key of a settings file that stands for all settings of a secured broker.
const hostKey = "secured-host"

// The files of a broker's folder.
const (
	settingsFile     = "tidewater.yaml"
	caFile           = "ca.pem"
	certFile         = "broker.pem"
	keyFile          = "broker.key"
	usersFile        = "users"
	tokenFile        = "admin-token"
	metadataKeysFile = "metadata-keys"
	policyKeysFile   = "policy-keys"
)

const (
	adminUser          = "admin"
	kafkaPort, rpcPort = "9092", "33145"
)

// Expand returns the keys of the settings file at path, with secured-host replaced by the settings
// that it stands for. The file's other keys override those.
func Expand(keys map[string]string, path string) (map[string]string, error) {
	host, secured := keys[hostKey]
	if !secured {
		return keys, nil
	}
	if err := checkHost(host); err != nil {
		return nil, fmt.Errorf("%s: %s: %w", path, hostKey, err)
	}
	all := map[string]string{"kafka-security": "SASL_SSL", "authorization": "true", "super-users": "User:" + adminUser}
	for key, name := range map[string]string{
		"rpc-cert": certFile, "kafka-cert": certFile, "admin-cert": certFile, "rpc-key": keyFile, "kafka-key": keyFile, "admin-key": keyFile,
		"rpc-ca": caFile, "sasl-users-file": usersFile, "admin-token-file": tokenFile,
		"metadata-key-file": metadataKeysFile, "policy-key-file": policyKeysFile, "data-dir": "data",
	} {
		all[key] = filepath.Join(filepath.Dir(path), name)
	}
	// Brokers on loopback addresses share a machine. Any other host may be an address that the
	// machine cannot bind, as behind NAT.
	listen := host
	if !isLoopback(host) {
		listen = "0.0.0.0"
		all["kafka-advertised"], all["rpc-advertised"] = net.JoinHostPort(host, kafkaPort), net.JoinHostPort(host, rpcPort)
	}
	for key, port := range map[string]string{
		"kafka-addr": kafkaPort, "rpc-addr": rpcPort, "admin-addr": "9644", "catalog-addr": "8181", "registry-addr": "8081", "proxy-addr": "8082",
	} {
		all[key] = net.JoinHostPort(listen, port)
	}
	maps.Copy(all, keys)
	delete(all, hostKey)
	return all, nil
}

func checkHost(host string) error {
	if net.ParseIP(host).IsUnspecified() {
		return fmt.Errorf("%q: want an address that clients can connect to", host)
	}
	return authority.CheckName(host)
}

func isLoopback(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

package auditlog

import (
	"slices"

	"github.com/spf13/pflag"

	"tidewater/internal/setting"
)

// The values of Settings.AuditLog.
const (
	Auto = "auto"
	On   = "on"
	Off  = "off"
)

// Settings say whether a broker records changes, and how many.
type Settings struct {
	// AuditLog is "on" to record changes in the topic __audit_log, "off" not to, or "auto" to record
	// them if Kafka clients log in or need ACLs.
	AuditLog string
	// AuditLogBytesPerDay is how many bytes of audit events one principal may cause on this broker in a
	// day before its changes are slowed down.
	AuditLogBytesPerDay int64
	// AuditLogAccess is Config.Access.
	AuditLogAccess bool
}

// SetDefaults implements setting.Feature.
func (s *Settings) SetDefaults() {
	*s = Settings{AuditLog: Auto, AuditLogBytesPerDay: BytesPerDayDefault}
}

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.StringVar(&s.AuditLog, "audit-log", s.AuditLog,
		"record who changes what in the topic __audit_log: on, off, or auto for on if Kafka clients log in or need ACLs")
	f.BoolVar(&s.AuditLogAccess, "audit-log-access", s.AuditLogAccess,
		"also record successful logins, and refused reads and writes, in the audit log; both at a limited rate")
	f.Var((*setting.Bytes)(&s.AuditLogBytesPerDay), "audit-log-bytes-per-day",
		"bytes of audit events that one principal may cause on this broker in a day, a quarter of them at once; further changes are slowed down")
}

// Validate returns all faults of the settings.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.When(!slices.Contains([]string{Auto, On, Off}, s.AuditLog), "audit-log: %q: want auto, on or off", s.AuditLog)
	f.When(s.AuditLogBytesPerDay < BytesPerDayMin, "audit-log-bytes-per-day: %d: want at least %d", s.AuditLogBytesPerDay, BytesPerDayMin)
	return f.Err()
}

// Audits reports whether the broker records changes. secured says that Kafka clients log in or need
// ACLs.
func (s *Settings) Audits(secured bool) bool { return s.AuditLog == On || s.AuditLog != Off && secured }

// InterfaceOf returns the interface of an HTTP server or a Kafka listener, by its name.
func InterfaceOf(listener string) Interface {
	switch listener {
	case "admin":
		return Admin
	case "console":
		return Console
	case "catalog":
		return Catalog
	case "registry":
		return SchemaRegistry
	case "proxy":
		return Proxy
	}
	return Kafka
}

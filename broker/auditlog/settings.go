package auditlog

import (
	"slices"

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
}

// DefaultSettings returns the defaults.
func DefaultSettings() Settings {
	return Settings{AuditLog: Auto, AuditLogBytesPerDay: BytesPerDayDefault}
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
	}
	return Kafka
}

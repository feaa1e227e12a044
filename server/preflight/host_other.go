//go:build !linux

package preflight

func unfitFileSystem(string) string { return "" }

func clockSynchronized() (synchronized, known bool) { return false, false }

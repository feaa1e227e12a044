package preflight

import "golang.org/x/sys/unix"

// unfitFileSystem describes the file system of dir if a data directory should not be on it.
func unfitFileSystem(dir string) string {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil {
		return ""
	}
	switch uint32(st.Type) {
	case unix.TMPFS_MAGIC, unix.RAMFS_MAGIC:
		return "a file system in memory, which loses acked records at a reboot"
	case unix.OVERLAYFS_SUPER_MAGIC:
		return "an overlay file system, which is deleted with its container"
	case unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.FUSE_SUPER_MAGIC:
		return "a network or FUSE file system, whose syncs and locks may not work"
	}
	return ""
}

// clockSynchronized asks the kernel whether a time service sets the clock.
func clockSynchronized() (synchronized, known bool) {
	state, err := unix.Adjtimex(&unix.Timex{}) // without a mode, the call only reads
	return state != unix.TIME_ERROR, err == nil
}

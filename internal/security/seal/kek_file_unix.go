//go:build unix

package seal

import (
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// checkOwner rejects a key file owned by another non-root user, who could read it or let others
// read it.
func checkOwner(info fs.FileInfo) error {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return nil
	}
	if uid := os.Geteuid(); st.Uid != 0 && int(st.Uid) != uid {
		return fmt.Errorf("belongs to user %d; it must belong to root or to the current user (%d)", st.Uid, uid)
	}
	return nil
}

func owns(info fs.FileInfo, user int) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(st.Uid) == user
}

// maxKeyFileMode returns the most permissive mode allowed for a key file that user reads.
func maxKeyFileMode(info fs.FileInfo, user int) fs.FileMode {
	if user != 0 && owns(info, 0) {
		return 0o440
	}
	return 0o400
}

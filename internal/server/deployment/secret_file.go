package deployment

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/shell"
)

// explainDenied adds the file's owner and mode, and the remedy, to a permission error.
func explainDenied(name string, err error) error {
	info, statErr := os.Stat(name)
	if errors.Is(statErr, fs.ErrPermission) {
		return fmt.Errorf("%w: the member's user may not enter %s; check the modes of that directory (usually 0755) and of its parents", fs.ErrPermission, filepath.Dir(name))
	}
	if !errors.Is(err, fs.ErrPermission) || statErr != nil {
		return err
	}
	uid, gid, known := atomicfile.Owner(info)
	if !known {
		return err
	}
	return fmt.Errorf("%w: the file has owner %d:%d and mode %04o, but the member runs as %d:%d; %s",
		fs.ErrPermission, uid, gid, info.Mode().Perm(), os.Geteuid(), os.Getegid(), hintPrivate(name))
}

// exposed reports whether the file's mode lets every user read or write it.
func exposed(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().Perm()&0o006 != 0
}

func hintPrivate(name string) string {
	return fmt.Sprintf("run `chown %d %s && chmod 0600 %[2]s`", os.Geteuid(), shell.Quote(name))
}

package datadir

import "golang.org/x/sys/unix"

const keyPathAttribute = "user.holdfast.key-file"

// setKeyPath stores path in an attribute of file, if the file system supports that. It does not open
// the file, because closing any descriptor would release the lock.
func setKeyPath(file, path string) {
	_ = unix.Lsetxattr(file, keyPathAttribute, []byte(path), 0) // the attribute only improves a hint
}

// keyPath returns the path that setKeyPath has stored, or "".
func keyPath(file string) string {
	path := make([]byte, unix.PathMax)
	n, err := unix.Lgetxattr(file, keyPathAttribute, path)
	if err != nil {
		return ""
	}
	return string(path[:n])
}

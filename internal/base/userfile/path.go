package userfile

import (
	"fmt"
	"os"
	"os/user"
	"strings"
)

// Path expands a leading ~ or ~USER, because the shell does not expand it in a file or after
// "--flag=".
//
// Earlier releases treated ~ literally, so data or keys may exist in a directory with that name. If
// the literal path exists and is not an empty directory, Path returns it with a warning. The result
// never begins with ~ unless it is a plain file name such as ~draft.
func Path(name string) (path, warning string, err error) {
	if !strings.HasPrefix(name, "~") {
		return name, "", nil
	}
	first, _, below := strings.Cut(name, "/")
	home, err := homeOf(first[1:])
	if err != nil && !below && first != "~" {
		return name, "", nil
	}
	if holdsData(name) {
		cwd, _ := os.Getwd()
		return "./" + name, fmt.Sprintf("%s exists in a directory that is literally named %s, so that path is used instead of the home directory; specify it as %s/%[1]s",
			name, first, strings.TrimSuffix(cwd, "/")), nil
	}
	if err != nil {
		return "", "", fmt.Errorf("%s: cannot determine the home directory for %s; specify the full path", name, first)
	}
	if below {
		home = strings.TrimSuffix(home, "/")
	}
	return home + name[len(first):], "", nil
}

// homeOf returns the home directory of the named user, or of the current user if name is empty.
func homeOf(name string) (string, error) {
	if name == "" {
		return os.UserHomeDir()
	}
	u, err := user.Lookup(name)
	if err != nil {
		return "", err
	}
	if u.HomeDir == "" {
		return "", os.ErrNotExist
	}
	return u.HomeDir, nil
}

// holdsData reports whether path exists and is not an empty directory.
func holdsData(path string) bool {
	if _, err := os.Lstat(path); err != nil {
		first, _, _ := strings.Cut(path, "/")
		_, outer := os.Lstat(first)
		return outer == nil && os.IsPermission(err) // assume that an unreadable path contains data, to avoid starting with an empty directory at another path
	}
	entries, err := os.ReadDir(path)
	return err != nil || len(entries) > 0
}

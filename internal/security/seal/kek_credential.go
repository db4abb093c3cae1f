package seal

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// CredentialText reads a systemd credential that holds a key (LoadCredential= or
// LoadCredentialEncrypted=), which is the named file in $CREDENTIALS_DIRECTORY.
func CredentialText(name string) (KeyText, error) {
	if name == "" || name == "." || name == ".." || strings.ContainsAny(name, `/\`+"\x00") {
		return KeyText{}, fmt.Errorf("%q is not a valid credential name", name)
	}
	where := "systemd credential " + name
	dir := os.Getenv("CREDENTIALS_DIRECTORY")
	if dir == "" {
		return KeyText{}, fmt.Errorf("%s: $CREDENTIALS_DIRECTORY is not set; add LoadCredential=%s:… or LoadCredentialEncrypted=%s:… to the unit", where, name, name)
	}
	path := filepath.Join(dir, name)
	f, err := userfile.Open(path)
	if err != nil {
		return KeyText{}, fmt.Errorf("%s: %w", where, err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return KeyText{}, fmt.Errorf("%s: %w", where, err)
	}
	if !info.Mode().IsRegular() {
		return KeyText{}, fmt.Errorf("%s: %s is not a regular file", where, path)
	}
	if info.Mode().Perm()&0o007 != 0 {
		return KeyText{}, fmt.Errorf("%s: %s has mode %04o, so every user can read it", where, path, info.Mode().Perm())
	}
	text, err := userfile.Read(f, path, userfile.MaxSecret)
	if err != nil {
		return KeyText{}, fmt.Errorf("%s: %w", where, err)
	}
	return KeyText{kind: "credential", where: where, text: NewSecret(text)}, nil
}

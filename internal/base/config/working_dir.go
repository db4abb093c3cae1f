package config

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// checkWorkingDir returns ErrBesideData if a listed member with the default data directory has left
// its data in another working directory. Otherwise, it records the data directory under userDir.
func (c *Config) checkWorkingDir(userDir, wd string) error {
	if c.file == nil || !c.Cluster.Listed() || c.DataDir != defaultDataDir || c.fileSetsDataDir() || userDir == "" {
		return nil
	}
	file, _ := filepath.Abs(c.file.name) // the member reports a missing working directory
	record := filepath.Join(userDir, "holdfast", "data-dirs", fmt.Sprintf("%.8x", sha256.Sum256([]byte(file+"\x00"+c.Name))))
	text, _ := userfile.ReadConfig(record) // there is none at the first start
	previous, dir := strings.TrimSuffix(string(text), "\n"), filepath.Join(wd, defaultDataDir)
	if previous != dir && hasFiles(previous) && !exists(dir, layout.Keyring) {
		return ErrBesideData.WithHint("the default depends on the working directory, and this member has data in %s. Add `--data-dir %[1]s`, or set data-dir in %s. "+
			"To start empty instead, add `--data-dir %s`", previous, file, dir)
	}
	if os.MkdirAll(filepath.Dir(record), 0o700) == nil { // a service may have no writable home
		_ = atomicfile.Update(record, []byte(dir+"\n"), atomicfile.Attributes{}, 0o600)
	}
	return nil
}

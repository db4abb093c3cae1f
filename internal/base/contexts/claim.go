package contexts

import (
	"os"
	"path/filepath"
)

// Claim shows other members that a running member keeps its context in a directory. It is a lock on a
// file, so a copy of the directory does not contain it. The zero value claims nothing.
type Claim struct{ file *os.File }

func claimPath(dir, member string) string {
	return filepath.Join(dir, "holdfast", "run", member+".lock")
}

// Hold claims dir for a member. A repeated call restores a claim whose file was deleted.
func (c *Claim) Hold(dir, member string) error {
	path := claimPath(dir, member)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_RDONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	lockShared(f)
	previous := c.file
	if c.file = f; previous == nil {
		return nil
	}
	return previous.Close()
}

// Release ends the claim.
func (c *Claim) Release() {
	if c.file != nil {
		_ = os.Remove(c.file.Name()) // a file without its lock claims nothing
		_ = c.file.Close()           // nothing was written
		c.file = nil
	}
}

// Claimed reports whether a member holds a claim on dir. If the file system has no locks, the claim's
// file suffices.
func Claimed(dir, member string) bool {
	f, err := os.Open(claimPath(dir, member))
	if err != nil {
		return false
	}
	defer f.Close()
	return !unlocked(f)
}

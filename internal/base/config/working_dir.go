package config

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// dataDirRecords is the directory, within the user's configuration directory, whose files say where
// the user's members keep their data.
const dataDirRecords = "holdfast/data-dirs"

// checkWorkingDir returns ErrBesideData if a listed member with the default data directory has left
// its data in another working directory. Otherwise, it records the data directory under userDir.
func (c *Config) checkWorkingDir(userDir, wd string) error {
	if c.file == nil || !c.Cluster.Listed() || c.DataDir != defaultDataDir || c.fileSetsDataDir() || userDir == "" {
		return nil
	}
	file, _ := filepath.Abs(c.file.name) // the member reports a missing working directory
	record := filepath.Join(userDir, dataDirRecords, fmt.Sprintf("%.8x", sha256.Sum256([]byte(file+"\x00"+c.Name))))
	text, _ := userfile.ReadConfig(record) // there is none at the first start
	previous, dir := strings.TrimSuffix(string(text), "\n"), filepath.Join(wd, defaultDataDir)
	if previous != dir && hasFiles(previous) && !exists(dir, layout.Keyring) {
		return ErrBesideData.WithHint("the default depends on the working directory, and this member has data in %s. Add `--data-dir %[1]s`, or set data-dir in %s. "+
			"To start empty instead, add `--data-dir %s`", previous, file, dir)
	}
	writeRecord(record, dir)
	return nil
}

// claimAddress returns ErrBesideData if the member would start empty at the client address of
// another member whose data still exists, unless that is deliberate. If no other member has the
// address, claimAddress records it for this member.
func (c *Config) claimAddress(userDir, wd string, deliberate bool) error {
	if userDir == "" {
		return nil
	}
	dir := filepath.Clean(c.DataDir)
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(wd, dir)
	}
	records := filepath.Join(userDir, dataDirRecords)

	first := c.addressHolder(records, dir)
	switch {
	case first != "" && !deliberate && !exists(dir, layout.Keyring):
		return ErrBesideData.WithHint("the default depends on the working directory, and the member at this address has its data in %s."+
			"\nTo start that member, add `--data-dir %s`"+
			"\nTo start another cluster, add `--data-dir %s`, and other ports if both will run", first, shell.Quote(first), shell.Quote(dir))
	case first != "":
		return nil // The address stays with the first member.
	case strings.HasPrefix(records, dir+string(filepath.Separator)):
		return nil // The user's home is the data directory, which must not contain plaintext files.
	}
	writeRecord(filepath.Join(records, fmt.Sprintf("%s%.8x", addressRecord, sha256.Sum256([]byte(dir)))), c.Listen.Client.String()+"\n"+dir)
	return nil
}

// addressRecord begins the name of a file that has a member's client URLs and its data directory.
const addressRecord = "address-"

// addressHolder returns the data directory, other than own, of a member that has used one of c's
// client addresses. It returns "" if there is none, or if the data has been deleted.
func (c *Config) addressHolder(records, own string) string {
	entries, _ := os.ReadDir(records) // there is none at the first start
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), addressRecord) {
			continue
		}
		text, _ := userfile.ReadConfig(filepath.Join(records, entry.Name())) // an unreadable record claims nothing
		list, dir, _ := strings.Cut(strings.TrimSuffix(string(text), "\n"), "\n")
		urls, err := ParseURLs(list)
		if err != nil || dir == own || !filepath.IsAbs(dir) || !exists(dir, layout.Keyring) {
			continue
		}
		for _, theirs := range urls {
			if slices.ContainsFunc(c.Listen.Client, func(ours url.URL) bool { return sameSocket(ours, theirs) }) {
				return dir
			}
		}
	}
	return ""
}

// sameSocket reports whether a client of one listen URL could reach a server at the other.
func sameSocket(a, b url.URL) bool {
	if a.Port() != b.Port() || a.Port() == "0" {
		return false
	}
	if a.Port() == "" { // a Unix socket
		return a.Host+a.Path == b.Host+b.Path
	}

	address := func(u url.URL) netip.Addr {
		if u.Hostname() == "localhost" {
			return netip.AddrFrom4([4]byte{127, 0, 0, 1})
		}
		ip, _ := netip.ParseAddr(u.Hostname()) // invalid for a name, which may stand for any address
		return ip
	}
	x, y := address(a), address(b)
	return x == y || !x.IsValid() || !y.IsValid() || x.IsUnspecified() || y.IsUnspecified()
}

// writeRecord stores text if it can. A service may have no writable home.
func writeRecord(file, text string) {
	if os.MkdirAll(filepath.Dir(file), 0o700) == nil {
		_ = atomicfile.Update(file, []byte(text+"\n"), atomicfile.Attributes{}, 0o600)
	}
}

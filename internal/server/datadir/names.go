package datadir

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
)

// ownFS lists only Holdfast's files in the data directory. Other files and a standby's socket are
// not encrypted, and must not be reported as corrupt.
type ownFS struct {
	vfs.FS
	dir string
}

// List implements vfs.FS.
func (f ownFS) List(dir string) ([]string, error) {
	names, err := f.FS.List(dir)
	return slices.DeleteFunc(names, func(name string) bool { return !ownPath(f.dir, filepath.Join(dir, name)) }), err
}

// ownPath reports whether path is one of Holdfast's encrypted files or directories in root, given
// that its parent is.
func ownPath(root, path string) bool {
	dir, name := filepath.Dir(path), filepath.Base(path)
	if dir == root {
		return layout.Lookup(name).Encrypted
	}
	entries := layout.Lookup(filepath.Base(dir)).Entries
	return filepath.Dir(dir) != root || entries == nil || entries.MatchString(name)
}

// checkNames checks the directory's file names before anything is written to it. Unrelated files
// are tolerated if the directory has a member. If the directory has no member, unrelated files
// cause an error, because the path is probably wrong.
//
// checkNames ignores files that the configuration refers to, and hidden files such as those in a
// new home directory or a repository. etcd installers create files (version.txt, name) before the
// first start, so `holdfast etcd` ignores all regular files. checkNames does not ignore
// directories, because a subdirectory may contain the member.
func (d *Dir) checkNames(c *config.Config) error {
	names, err := d.env.FS.List(d.dir)
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	var foreign, parts []string
	consul := c.Consul != nil || d.offline // an offline command does not know the mode
	for _, name := range names {
		switch f := layout.Lookup(name); {
		case f.SetAside == layout.Stay, name == layout.Filling, name == layout.LostFound: // not part of a member
		case slices.Contains(names, layout.Keyring) && (name == layout.Etcd || strings.HasPrefix(name, layout.Imported) || strings.HasPrefix(name, layout.Deleting) || strings.HasPrefix(name, layout.Aside)):
		case name == layout.Etcd && importsEtcd(c):
		case consul && (name == layout.PlainNodeID || name == layout.Raft || name == layout.ACLReset):
		case !f.Encrypted:
			if !slices.ContainsFunc(c.Files(), func(path string) bool { return Within(d.env.FS.PathJoin(d.dir, name), path) }) {
				foreign = append(foreign, name)
			}
		case !strings.Contains(name, ".tmp"):
			parts = append(parts, name)
		}
	}
	if c.Consul != nil {
		if err := d.checkConsulFiles(c.Consul, names, foreign); err != nil {
			return err
		}
	}
	if d.hasEtcd() && !importsEtcd(c) && !slices.Contains(names, layout.Current) {
		return ErrForeign.WithHint("%s is etcd's data directory (it contains member/). To use it in place, run `holdfast etcd` with etcd's flags. "+
			"For `holdfast server`, import it into another directory with `holdfast import etcd %[1]s --as server --data-dir NEW`", d.dir)
	}
	if !slices.Contains(names, layout.Keyring) {
		seen := slices.IndexFunc(foreign, func(name string) bool {
			return !strings.HasPrefix(name, ".") && !(c.Mode == config.ModeEtcd && d.isFile(name))
		})
		switch {
		case len(parts) > 0:
			return ErrDamaged.WithHint("%s contains a member's files but no KEYRING, so they cannot be decrypted, and Holdfast will not reinitialize the directory. Restore KEYRING from a copy, or move the directory away and join as a new member", d.dir)
		case seen >= 0 && c.Consul == nil && !d.hasEtcd():
			return ErrForeign.WithHint("%s has no member but contains %q, which does not belong to Holdfast. If the data disk is not mounted, mount it. Otherwise, use an empty directory, such as --data-dir %s", d.dir, foreign[seen], filepath.Join(d.dir, "holdfast.data"))
		}
	}
	foreign = slices.DeleteFunc(foreign, func(name string) bool { // an agent imports these from Consul
		return c.Consul != nil && slices.Contains([]string{"acl-tokens.json", "services", "checks", "serf"}, name)
	})
	if len(foreign) > 0 {
		d.env.Log.Warn("ignoring unrelated files in the data directory", "data-dir", d.dir, "names", foreign[:min(len(foreign), 10)], "count", len(foreign))
	}
	return nil
}

func (d *Dir) isFile(name string) bool {
	info, err := d.env.FS.Stat(d.Path(name))
	return err == nil && info.Mode().IsRegular()
}

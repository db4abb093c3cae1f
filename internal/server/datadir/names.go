package datadir

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
)

// SocketName is the control socket of a standby that is running in the directory.
const SocketName = "follow.sock"

// StandbyName is the file in SealedFiles that exists while the directory belongs to a standby.
const StandbyName = "following"

// NextName is the file in SealedFiles that describes a pending move of this member to another
// cluster.
const NextName = "next"

// ownName reports whether name is one of Holdfast's files in the data directory.
func ownName(name string) bool {
	switch name {
	case lockName, keyringName, SealedFiles, auditName, "CURRENT", "CREATING", "log", "lost+found", SocketName:
		return true
	}
	return stateName.MatchString(name) || strings.HasPrefix(name, "CURRENT.") && !isCopy(name) || strings.HasSuffix(name, ".tmp")
}

// isCopy reports whether name looks like a backup copy made by a user or an editor.
func isCopy(name string) bool {
	return strings.HasPrefix(name, ".") || strings.HasSuffix(name, "~") || slices.Contains([]string{".bak", ".old", ".orig", ".save", ".copy", ".swp"}, filepath.Ext(name))
}

// stateName matches the state directories that package replica creates.
var stateName = regexp.MustCompile(`^state-(0|[1-9][0-9]*)$`)

// ownBelow matches the names of Holdfast's files in each subdirectory. The pki directory has many
// different names, but only certificate files contain a dot.
var ownBelow = map[string]*regexp.Regexp{
	"log":       regexp.MustCompile(`^([0-9a-f]{16}\.seg|next\.zero)$`),
	auditName:   regexp.MustCompile(`^([0-9a-f]{16}\.audit|key|sent-[0-9a-f]{16})$`),
	SealedFiles: regexp.MustCompile(`^[^.~]+(\.pem)?$`),
	"state":     regexp.MustCompile(`^([0-9]+(-[0-9]+)?\.(sst|blob|log)|(MANIFEST|OPTIONS)-[0-9]+|marker\..*)$`),
}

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
		return ownName(name) && name != SocketName
	}
	in := filepath.Base(dir)
	if stateName.MatchString(in) {
		in = "state"
	}
	return filepath.Dir(dir) != root || ownBelow[in] == nil || ownBelow[in].MatchString(name)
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
		switch {
		case name == fillingName, name == reservedName: // not part of a member
		case slices.Contains(names, keyringName) && (name == etcdName || strings.HasPrefix(name, retiredPrefix) || strings.HasPrefix(name, asidePrefix)):
		case name == etcdName && importsEtcd(c):
		case consul && (name == "node-id" || name == "raft"): // a Consul agent writes them for operators
		case consul && name == "acl-bootstrap-reset": // an operator writes it for the agent
		case !ownName(name):
			if !slices.ContainsFunc(c.Files(), func(path string) bool { return Within(d.env.FS.PathJoin(d.dir, name), path) }) {
				foreign = append(foreign, name)
			}
		case name != lockName && name != "lost+found" && name != SocketName && !strings.Contains(name, ".tmp"):
			parts = append(parts, name)
		}
	}
	if c.Consul != nil {
		if err := d.checkConsulFiles(c.Consul, names, foreign); err != nil {
			return err
		}
	}
	if d.hasEtcd() && !importsEtcd(c) && !slices.Contains(names, "CURRENT") {
		return ErrForeign.WithHint("%s is etcd's data directory (it contains member/). To use it in place, run `holdfast etcd` with etcd's flags. "+
			"For `holdfast server`, import it into another directory with `holdfast import etcd %[1]s --as server --data-dir NEW`", d.dir)
	}
	if !slices.Contains(names, keyringName) {
		seen := slices.IndexFunc(foreign, func(name string) bool {
			return !strings.HasPrefix(name, ".") && !(c.Mode == config.ModeEtcd && d.isFile(name))
		})
		switch {
		case len(parts) > 0:
			return ErrDamaged.WithHint("%s contains a member's files but no KEYRING, so they cannot be decrypted, and Holdfast will not reinitialize the directory. Restore KEYRING from a copy, or move the directory away and join as a new member", d.dir)
		case seen >= 0 && c.Consul == nil && !d.hasEtcd():
			return ErrForeign.WithHint("%s has no member but contains %q, which does not belong to Holdfast; use an empty directory, such as --data-dir %s", d.dir, foreign[seen], filepath.Join(d.dir, "holdfast.data"))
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

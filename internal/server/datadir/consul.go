package datadir

import (
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/store/replica"
)

// checkConsulFiles checks the unrelated files in the data directory of a Consul agent. Installers
// put binaries, certificates and configuration in that directory, so most files are allowed. Only
// existing data that a new agent would ignore causes an error.
func (d *Dir) checkConsulFiles(c *config.Consul, names, foreign []string) error {
	exists := func(elem ...string) bool {
		_, err := d.env.FS.Stat(d.Path(d.env.FS.PathJoin(elem...)))
		return err == nil
	}
	if c.Server {
		member, err := replica.Exists(d.env.FS, d.dir)
		if err != nil {
			return err
		}
		for _, name := range append([]string{"."}, foreign...) {
			snapshots, _ := d.env.FS.List(d.Path(d.env.FS.PathJoin(name, "raft", "snapshots"))) // empty if the directory does not exist
			if !member && (exists(name, "raft", "raft.db") || exists(name, "raft", "wal") || len(snapshots) > 0) {
				return ErrForeign.WithHint("%s contains Consul server data, which Holdfast cannot read, so the server would start empty. "+
					"Start Consul again and run `consul snapshot save FILE`. Then stop Consul, rename that directory, start Holdfast, "+
					"and run `holdfast consul snapshot restore FILE` once for the cluster (docs/guides/migrating-from-consul.md)", d.Path(d.env.FS.PathJoin(name, "raft")))
			}
		}
	}
	if slices.Contains(names, layout.Keyring) {
		return nil
	}
	for _, name := range foreign {
		if exists(name, layout.Keyring) && exists(name, layout.Sealed) {
			return ErrForeign.WithHint("%s is a Holdfast data directory: set data_dir to that path, or move it away to start with no data", d.Path(name))
		}
	}
	if own, err := (ownFS{d.env.FS, d.dir}).List(d.Path(layout.Log)); err == nil && len(own) == 0 && !exists(layout.Sealed) {
		return ErrForeign.WithHint("the path %s is reserved for the Raft log: rename that directory, and change log_file if it refers to that directory", d.Path(layout.Log))
	}
	return nil
}

// OwnNames returns the sorted names of the entries that Holdfast has created in the directory.
func (d *Dir) OwnNames() ([]string, error) {
	names, err := d.env.FS.List(d.dir)
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return layout.Lookup(name).SetAside == layout.Pin || name == layout.Reserved }), err
}

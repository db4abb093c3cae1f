package datadir

import (
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/replica"
)

// judgeConsul judges the foreign names in the data directory of a Consul agent. Installers put programs, certificates and configuration
// there, so it tolerates them all, except data that a new, empty agent would appear to have lost.
func (d *Dir) judgeConsul(c *config.Consul, names, foreign []string) error {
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
			snapshots, _ := d.env.FS.List(d.Path(d.env.FS.PathJoin(name, "raft", "snapshots"))) // none if it does not exist
			if !member && (exists(name, "raft", "raft.db") || exists(name, "raft", "wal") || len(snapshots) > 0) {
				return ErrForeign.WithHint("%s has the data of a Consul server, which Holdfast cannot read; it would start empty. "+
					"Start Consul again and run `consul snapshot save FILE`. Then stop Consul, rename that directory, start Holdfast, "+
					"and run `holdfast consul snapshot restore FILE` once for the cluster (docs/cluster/consul-agents.md)", d.Path(d.env.FS.PathJoin(name, "raft")))
			}
		}
	}
	if slices.Contains(names, keyringName) {
		return nil
	}
	for _, name := range foreign {
		if exists(name, keyringName) && exists(name, SealedFiles) {
			return ErrForeign.WithHint("%s is a data directory of Holdfast: set data_dir to it, or move it away to start empty", d.Path(name))
		}
	}
	if own, err := (ownFS{d.env.FS, d.dir}).List(d.Path("log")); err == nil && len(own) == 0 && !exists(SealedFiles) {
		return ErrForeign.WithHint("Holdfast needs the name %s for its Raft log: rename that directory, and change log_file if it points there", d.Path("log"))
	}
	if exists("node-id") && (exists("services") || exists("checks") || exists("serf", "local.keyring")) {
		d.env.Log.Warn("Consul has used this data directory; its gossip keys, and the services and checks that were registered over its HTTP API, are not taken over",
			"data-dir", d.dir, "hint", "set encrypt, and register the services again; definitions in configuration files need nothing")
	}
	return nil
}

package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/etcd/etcdimport"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/storage"
)

// NewImport returns the command `holdfast import`.
func NewImport() *cobra.Command {
	cmd := &cobra.Command{
		Use: "import", Short: "Migrate data from etcd",
		Example: "  holdfast import etcd snapshot.db --as server --data-dir holdfast.data",
	}
	cmd.AddCommand(newImportEtcd())
	return cmd
}

// firstMember is the member that an import makes.
type firstMember struct{ as, dataDir, name, host, kek, peerURLs string }

func (t *firstMember) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&t.as, "as", "etcd", "the command that will start the member: etcd, or server, which makes an authority of its own")
	f.StringVar(&t.dataDir, "data-dir", "", "the data directory to make (default: that of the command that will start it)")
	f.StringVar(&t.name, "name", "", "the member's name")
	f.StringVar(&t.host, "advertise-host", "", "with --as server: name or address under which others reach this host (default: its first address)")
	f.StringVar(&t.peerURLs, "peer-urls", "", "with --as etcd: the member's --initial-advertise-peer-urls")
	f.StringVar(&t.kek, "seal-kek", "", "place of the sealing key, as for \"holdfast server --seal-kek\"")
}

func (t *firstMember) config() (*config.Config, error) {
	mode := config.Mode(t.as)
	switch {
	case mode != config.ModeEtcd && mode != config.ModeServer:
		return nil, cmdutil.UsageError(fmt.Errorf("--as %q: expected etcd or server", t.as))
	case mode == config.ModeServer && t.peerURLs != "":
		return nil, cmdutil.UsageError(errors.New("--peer-urls goes with --as etcd; --as server takes --advertise-host"))
	case mode == config.ModeEtcd && t.host != "":
		return nil, cmdutil.UsageError(errors.New("--advertise-host goes with --as server; --as etcd takes --peer-urls"))
	}
	m := restoredMember{dataDir: t.dataDir, name: t.name, host: t.host, kek: t.kek, peerURLs: t.peerURLs}
	return m.config(mode, nil)
}

func newImportEtcd() *cobra.Command {
	var t firstMember
	var old cmdutil.Target
	var from, walDir string
	var idle time.Duration
	cmd := &cobra.Command{
		Use: "etcd [FROM]", Short: "Make the first member of a new cluster out of what etcd has kept", Args: cobra.MaximumNArgs(1),
		Long: `Make the first member of a new cluster out of what etcd has kept, in an empty data directory. FROM is a file of "etcdctl snapshot save",
or the data directory of an etcd that has been stopped. Nothing is changed there.

Every import makes a separate cluster, so run it on one host only. To keep etcd's members, import nothing: stop etcd on all of them and
start "holdfast etcd" on the same directories, or on what "etcdutl snapshot restore" has written.

Keys come with their revisions, versions and leases, and with the history that etcd still had, so that clients which watch go on from
the revision that they know. Users come with their passwords, roles with their permissions.

With --from it copies a running etcd while its clients go on writing, and says how far it is behind. Stop the writers, press Enter, and
start the member that was made.

Other members join the one that was made, with empty directories: "etcdctl member add", or "holdfast token create" with --as server.`,
		Example: `  # Import a snapshot, and then start the member.
  holdfast import etcd backup.db --data-dir infra0.holdfast --name infra0 \
      --peer-urls https://10.0.1.10:2380

  # Copy a running etcd.
  holdfast import etcd --from https://old:2379 --data-dir infra0.holdfast \
      --cacert ca.crt --client-cert client.crt --client-key client.key`,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := t.config()
			if err != nil {
				return err
			}
			if (from == "") == (len(args) == 0) {
				return cmdutil.UsageError(errors.New("name a file or a directory, or a running etcd with --from"))
			}
			if from != "" {
				old.Endpoints = from
				return importRunning(cmd, c, &old, idle)
			}
			cmdutil.WarnUnused(cmd, "without --from")
			return importFile(cmd, c, args[0], walDir)
		},
	}
	t.flags(cmd)
	f := cmd.Flags()
	f.StringVar(&walDir, "wal-dir", "", "of a stopped etcd: its --wal-dir, if it had one")
	f.StringVar(&from, "from", "", "client URLs of a running etcd, comma-separated")
	old.AddTLSFlags(cmd)
	for _, name := range []string{"cacert", "client-cert", "client-key"} {
		f.Lookup(name).Usage = "with --from: " + f.Lookup(name).Usage
	}
	cmdutil.AddResultFlag(cmd)
	old.AddUserFlag(cmd)
	cmdutil.DurationVar(f, &idle, "when-idle", 0, "with --from: do not wait for Enter, but until nothing was written for so long (10s)")
	return cmd
}

func importFile(cmd *cobra.Command, c *config.Config, from, walDir string) error {
	db, err := etcdimport.Open(from, walDir)
	if err != nil {
		return err
	}
	p := cmdutil.NewProgress(cmd.ErrOrStderr(), "read")
	r, cluster, err := runImport(cmd, c, from, func(ctx context.Context, e *storage.Engine) (*etcdimport.Imported, error) {
		r, err := db.Load(ctx, e, p.Add)
		p.End()
		return r, err
	})
	if err = errors.Join(err, db.Close()); err != nil {
		return err
	}
	return reportImport(cmd, c, cluster, r)
}

func runImport(cmd *cobra.Command, c *config.Config, source string, load func(context.Context, *storage.Engine) (*etcdimport.Imported, error)) (r *etcdimport.Imported, cluster uint64, err error) {
	log, err := logs.Open(config.Log{Level: "warn", Format: "text"}, logs.Streams{Stdout: cmd.ErrOrStderr(), Stderr: cmd.ErrOrStderr(), Now: time.Now})
	if err != nil {
		return nil, 0, err
	}
	cluster, err = node.Import(cmd.Context(), c, node.System(slog.New(log.Handler())), source, func(e *storage.Engine) (err error) {
		r, err = load(cmd.Context(), e)
		return err
	})
	return r, cluster, err
}

// reportImport prints the result of an import. With JSON, the next steps go to standard error.
func reportImport(cmd *cobra.Command, c *config.Config, cluster uint64, r *etcdimport.Imported) error {
	if err := sayImported(cmdutil.Notes(cmd), c, cluster, r); err != nil {
		return err
	}
	return cmdutil.PrintIfJSON(cmd, map[string]any{
		"cluster": node.HexID(cluster), "dataDir": c.DataDir, "revision": r.Revision,
		"keys": r.Keys, "bytes": r.Bytes, "leases": r.Leases, "users": r.Users, "roles": r.Roles,
	})
}

func sayImported(w io.Writer, c *config.Config, cluster uint64, r *etcdimport.Imported) error {
	fmt.Fprintf(w, "imported %d keys, %d leases, %d users and %d roles, at revision %d\n", r.Keys, r.Leases, r.Users, r.Roles, r.Revision)
	if r.Compacted > 0 {
		fmt.Fprintf(w, "history begins at revision %d, where etcd had compacted it\n", r.Compacted)
	}
	if r.Keys == 0 {
		fmt.Fprintln(w, "there are no keys: was this etcd used with API version 2? Its keys are not imported")
	}
	if r.Members > 1 {
		fmt.Fprintf(w, "etcd had %d members, and this is what one of them had: if another one had a newer revision when it stopped, import that one\n", r.Members)
	}
	fmt.Fprintf(w, "it is cluster %s now, in %s\n", node.HexID(cluster), c.DataDir)
	fmt.Fprintln(w, "it has one member: import on this host only, and let other members join with empty directories")
	if err := sayKey(w, c); err != nil {
		return err
	}
	if r.Bytes > limits.DefaultQuota/10*9 {
		fmt.Fprintf(w, "its size is %s, near or above the default quota of %s: start it with a larger one\n", cmdutil.FormatSize(r.Bytes), cmdutil.FormatSize(limits.DefaultQuota))
	}
	_, err := fmt.Fprintf(w, "\nstart it: holdfast %s --data-dir %s\n", c.Mode, c.DataDir)
	return err
}

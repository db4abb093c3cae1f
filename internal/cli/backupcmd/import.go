package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/etcd/etcdimport"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/rebuild"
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

// firstMember holds the flags that describe the member that an import creates.
type firstMember struct{ as, dataDir, name, host, kek, peerURLs, datacenter, domain string }

func (t *firstMember) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&t.as, "as", "etcd", "server mode of the new member: etcd or server (server mode creates its own CA)")
	f.StringVar(&t.dataDir, "data-dir", "", "data directory to create (default: depends on --as)")
	f.StringVar(&t.name, "name", "", "name of the new member")
	f.StringVar(&t.host, "advertise-host", "", "hostname or IP address to advertise to other hosts; requires --as server (default: the host's first address)")
	f.StringVar(&t.peerURLs, "peer-urls", "", "peer URLs to advertise, as in --initial-advertise-peer-urls; requires --as etcd")
	f.StringVar(&t.datacenter, "datacenter", "", "name of the cluster in Consul's API and in DNS, which cannot be changed later; requires --as server (default dc1)")
	f.StringVar(&t.domain, "domain", "", "DNS domain of the service catalog, which cannot be changed later; requires --as server (default consul)")
	f.StringVar(&t.kek, "seal-kek", "", "location of the key encryption key (KEK), as for \"holdfast server --seal-kek\"")
}

func (t *firstMember) config() (*config.Config, error) {
	mode := config.Mode(t.as)
	switch {
	case mode != config.ModeEtcd && mode != config.ModeServer:
		return nil, cmdutil.UsageError(fmt.Errorf("--as %q: expected etcd or server", t.as))
	case mode == config.ModeServer && t.peerURLs != "":
		return nil, cmdutil.UsageError(errors.New("--peer-urls requires --as etcd; with --as server, use --advertise-host"))
	case mode == config.ModeEtcd && t.host != "":
		return nil, cmdutil.UsageError(errors.New("--advertise-host requires --as server; with --as etcd, use --peer-urls"))
	case mode == config.ModeEtcd && t.datacenter+t.domain != "":
		return nil, cmdutil.UsageError(errors.New("--datacenter and --domain require --as server"))
	}
	m := restoredMember{dataDir: t.dataDir, name: t.name, host: t.host, kek: t.kek, peerURLs: t.peerURLs}
	c, err := m.config(mode, nil)
	if err != nil {
		return nil, err
	}
	c.Datacenter, c.Domain = t.datacenter, t.domain
	if err := c.Site().Validate(); err != nil {
		return nil, cmdutil.UsageError(fmt.Errorf("--%w", err))
	}
	return c, nil
}

func newImportEtcd() *cobra.Command {
	var t firstMember
	var old cmdutil.Target
	var from, walDir string
	var idle time.Duration
	cmd := &cobra.Command{
		Use: "etcd [FROM]", Short: "Create a new cluster from etcd's data", Args: cobra.MaximumNArgs(1),
		Long: `Migrate from etcd by creating the first member of a new cluster in an empty data
directory. The source (FROM) is a file written by "etcdctl snapshot save", or
the data directory of a stopped etcd. The source is not modified.

Every import creates a separate cluster, so run the import on only one host. To
preserve etcd's cluster membership, migrate in place instead: stop etcd on all
members and start "holdfast etcd" on the same directories, or on the directories
written by "etcdutl snapshot restore".

Keys are imported with their revisions, versions, leases and uncompacted
history, so watchers can resume from their last revision. Users keep their
passwords, and roles keep their permissions.

With --from, the command copies a running etcd while its clients continue to
write, and reports the replication lag. To cut over, stop the writers, press
Enter, and start the new member.

After the import, other members join with empty data directories. Add each
member with "etcdctl member add", or with "holdfast token create" if you used
--as server.`,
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
				return cmdutil.UsageError(errors.New("specify either a file or directory, or a running etcd with --from"))
			}
			if from != "" {
				if walDir != "" {
					return cmdutil.UsageError(errors.New("--wal-dir cannot be used with --from, which reads no files of etcd; Holdfast keeps its own log in --data-dir"))
				}
				old.Endpoints = from
				return importRunning(cmd, c, &old, idle)
			}
			cmdutil.WarnUnused(cmd, "without --from")
			if cmd.Flags().Changed("when-idle") {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning: --when-idle has no effect without --from")
			}
			return importFile(cmd, c, args[0], walDir)
		},
	}
	t.flags(cmd)
	f := cmd.Flags()
	f.StringVar(&walDir, "wal-dir", "", "WAL directory of the stopped etcd, if etcd was started with --wal-dir")
	f.StringVar(&from, "from", "", "client URLs of a running etcd, comma-separated")
	old.AddTLSFlags(cmd)
	for _, name := range []string{"cacert", "client-cert", "client-key"} {
		f.Lookup(name).Usage = "with --from: " + f.Lookup(name).Usage
	}
	cmdutil.AddResultFlag(cmd)
	old.AddUserFlag(cmd)
	cmdutil.DurationVar(f, &idle, "when-idle", 0, "with --from, cut over automatically after this period without writes, such as 10s, instead of waiting for Enter")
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
	log, err := logs.Open(config.Log{Level: "warn", Format: "text"}, logs.Streams{Stdout: cmd.ErrOrStderr(), Stderr: cmd.ErrOrStderr()})
	if err != nil {
		return nil, 0, err
	}
	cluster, err = rebuild.Import(cmd.Context(), c, member.System(slog.New(log.Handler())), source, func(e *storage.Engine) (schedule []byte, err error) {
		if r, err = load(cmd.Context(), e); err != nil {
			return nil, err
		}
		return []byte(r.BackupSchedule), nil
	})
	return r, cluster, err
}

// reportImport prints the result of an import. With JSON output, the next steps are written to
// standard error.
func reportImport(cmd *cobra.Command, c *config.Config, cluster uint64, r *etcdimport.Imported) error {
	if err := printImported(cmdutil.Notes(cmd), c, cluster, r); err != nil {
		return err
	}
	return cmdutil.PrintIfJSON(cmd, map[string]any{
		"cluster": admintypes.HexID(cluster), "dataDir": c.DataDir, "revision": r.Revision,
		"keys": r.Keys, "bytes": r.Bytes, "leases": r.Leases, "users": r.Users, "roles": r.Roles,
	})
}

func printImported(w io.Writer, c *config.Config, cluster uint64, r *etcdimport.Imported) error {
	fmt.Fprintf(w, "imported %d keys, %d leases, %d users and %d roles, at revision %d\n", r.Keys, r.Leases, r.Users, r.Roles, r.Revision)
	if r.Compacted > 0 {
		fmt.Fprintf(w, "history begins at revision %d, where etcd last compacted it\n", r.Compacted)
	}
	if r.Keys == 0 {
		fmt.Fprintln(w, "no keys were found; if this etcd was used with API version 2, note that v2 keys are not imported")
	}
	if r.BackupSchedule != "" {
		fmt.Fprintln(w, "the backup schedule of the previous cluster is suspended; `holdfast status` shows how to resume or end it")
	}
	if r.Members > 1 {
		fmt.Fprintf(w, "etcd had %d members, and only one member's data was imported; if another member stopped at a newer revision, import that member instead\n", r.Members)
	}
	fmt.Fprintf(w, "created cluster %s in %s\n", admintypes.HexID(cluster), c.DataDir)
	fmt.Fprintln(w, "the cluster has one member: import on this host only, and let other members join with empty directories")
	if err := printKeyLocation(w, c); err != nil {
		return err
	}
	if r.Bytes > limits.DefaultQuota/10*9 {
		fmt.Fprintf(w, "the data size of %s is near or above the default quota of %s; start the member with a larger quota\n", userfile.RoundedSize(r.Bytes), userfile.RoundedSize(limits.DefaultQuota))
	}

	flags := "--data-dir " + shell.Quote(c.DataDir)
	if c.Seal.KEK != "" {
		flags += " --seal-kek " + shell.Quote(c.Seal.KEK)
	}
	_, err := fmt.Fprintf(w, "\nstart it: holdfast %s %s\n", c.Mode, flags)
	return err
}

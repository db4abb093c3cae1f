package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/rebuild"
)

var errRestoreInterrupted = cmdutil.WithHint(
	errors.New("interrupted: nothing was restored, and the backups are unchanged"),
	"run the same command again; a member cannot start from a partially restored data directory",
)

const restoreHelp = `Restore a backup, or perform point-in-time recovery, by creating the first
member of a new cluster in an empty data directory. The source (FROM) is a file,
- for standard input, or the directory or s3://BUCKET/PREFIX of a backup
schedule. With scheduled backups, --at selects any time within the retention
period. Only the cluster's backup recovery code is required to decrypt the
backup.

The new cluster has a different ID, so members of the new and previous clusters
cannot communicate. Client certificates remain valid. Keys, users, services and
CAs are restored to the selected point in time. The revision is increased by a
large offset to force watchers to resynchronize. Existing join tokens become
invalid.

The restored cluster holds the CA keys of the previous cluster, which therefore
accepts its certificates. To rehearse a restore, use --drill. A drill has the
data, but new CA keys. It takes no scheduled backups, does not export its audit
log, and does not gossip with Consul agents of another cluster.

Some state is never rolled back: KMS keys, the recovery code, certificate
records, and all revocations, including removed users and permissions. This
state is carried over from all later backups, so pass their recovery codes too.
If a later code is lost, add --stop-at-gap. The command reports the preserved
state, any unreadable backups, and the remaining steps.

After the restore, start the member and add the other members. If Holdfast was
installed from a package, --service also starts the member. holdfast.service is
stopped only after the backup has been fully restored. The previous data
directory is renamed and preserved.

A backup of Consul agents is restored as the data directory of a server. Start
the server with its usual configuration and
"holdfast consul agent -server -data-dir DIR".`

// NewRestore returns the command `holdfast restore`.
func NewRestore() *cobra.Command {
	var o sourceFlags
	var m restoredMember
	var how restoreFlags
	var forService, replace bool
	run := func(cmd *cobra.Command, source string, s *serviceRestore) (err error) {
		var r *rebuild.Restored
		defer func() {
			if err != nil && r == nil && cmd.Context().Err() != nil {
				err = errRestoreInterrupted
			}
		}()
		p := cmdutil.NewProgress(cmd.ErrOrStderr(), "read")
		options, err := o.options(cmd, source, p)
		if err != nil {
			return err
		}
		options.Rehearsal = how.drill
		from, err := restore.Find(cmd.Context(), options)
		if err != nil {
			return err
		}
		mode, err := from.Mode(cmd.Context())
		if err != nil {
			return err
		}
		c, err := m.config(config.Mode(mode), s)
		if err != nil {
			return err
		}
		if err := refuseUnusableRestore(c, clustercmd.ServiceDefaults()); err != nil {
			return err
		}
		how.withoutLaterCodes = o.stopAtGap
		if r, err = runRestore(cmd, c, from, how, p); err != nil {
			return err
		}
		if s != nil {
			return s.finish(cmd, r, how)
		}
		return how.report(cmd, c, r, m.printStart)
	}
	cmd := &cobra.Command{
		Use: "restore FROM", Short: "Restore a backup or a point in time as a new cluster", Args: cobra.ExactArgs(1),
		Long: restoreHelp,
		Example: `  # As root on a host with the package:
  holdfast restore s3://backups/production --service

  # On any other host, restore to a point in time:
  holdfast restore s3://backups/production --at "10m ago" \
      --code-file code --data-dir holdfast.data
  holdfast server --data-dir holdfast.data

  # Rehearse a restore on a spare host:
  holdfast restore s3://backups/production --drill --data-dir drill.data`,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case how.drill && forService:
				return cmdutil.UsageError(errors.New("a drill never replaces the data of holdfast.service: use --drill with --data-dir instead of --service"))
			case replace && !forService:
				return clustercmd.ErrReplaceAlone
			case !forService:
				return run(cmd, args[0], nil)
			}
			return clustercmd.WithService(cmd, nil, func(p *clustercmd.Service) error {
				return p.Replace(cmd, replace, func(r *clustercmd.Replacement) error {
					return run(cmd, args[0], &serviceRestore{unit: p, Replacement: r})
				})
			})
		},
	}
	o.flags(cmd)
	m.define(cmd.Flags())
	f := cmd.Flags()
	f.BoolVar(&forService, "service", false, "restore with the settings, user and key encryption key (KEK) of holdfast.service, and start the service (requires root)")
	f.BoolVar(&replace, "replace", false, clustercmd.ReplaceUsage)
	how.define(cmd)
	return cmd
}

// restoredMember contains the flags that describe the member that a restore creates.
type restoredMember struct{ file, dataDir, name, host, kek, peerURLs string }

func (m *restoredMember) define(f *pflag.FlagSet) {
	f.StringVar(&m.file, "config", "", "\"holdfast server\" YAML configuration file for the new member; flags override it")
	f.StringVar(&m.dataDir, "data-dir", "", "data directory to create (default: holdfast.data, or for \"holdfast etcd\" NAME.etcd); required for backups of Consul agents")
	f.StringVar(&m.name, "name", "", "name of the new member")
	f.StringVar(&m.host, "advertise-host", "", "hostname or IP address to advertise to other hosts (default: the host's first address)")
	f.StringVar(&m.peerURLs, "peer-urls", "", "peer URLs to advertise, as in --initial-advertise-peer-urls; applies only to \"holdfast etcd\" clusters")
	f.StringVar(&m.kek, "seal-kek", "", "location of the key encryption key (KEK), as for \"holdfast server --seal-kek\" (default: the host's key provider, or else a key file)")
}

// config returns the configuration for creating the member from a backup of the given mode. s is
// nil unless --service is set.
func (m *restoredMember) config(mode config.Mode, s *serviceRestore) (*config.Config, error) {
	if mode != config.ModeServer && (s != nil || m.file != "") {
		return nil, cmdutil.WithHint(fmt.Errorf("this is a backup of `holdfast %s`, but --service and --config are for `holdfast server`", mode), "restore the backup with --data-dir instead")
	}
	if s != nil {
		return s.Config, nil
	}
	c := config.Server()
	switch mode {
	case config.ModeServer:
	case config.ModeEtcd:
		c = config.Etcd()
	case config.ModeConsul:
		c = config.ConsulAgent()
		c.Advertise.Peer = config.MustURLs("http://127.0.0.1:8300") // placeholder until the agent starts with its configured address
	default:
		return nil, fmt.Errorf("a backup of `holdfast %s` cannot be restored by this release", mode)
	}
	if m.file != "" {
		if err := c.ReadFile(m.file); err != nil {
			return nil, cmdutil.UsageError(err)
		}
		warnings, err := c.ExpandPaths()
		if err != nil {
			return nil, cmdutil.UsageError(err)
		}
		for _, w := range warnings {
			fmt.Fprintln(os.Stderr, "warning:", w)
		}
	}
	c.DataDir, c.Name = cmp.Or(m.dataDir, c.DataDir), cmp.Or(m.name, c.Name)
	c.Advertise.Host, c.Seal.KEK = cmp.Or(m.host, c.Advertise.Host), cmp.Or(m.kek, c.Seal.KEK)
	if c.DataDir == "" && mode == config.ModeConsul {
		return nil, cmdutil.UsageError(errors.New("--data-dir is missing: specify the data_dir from the agent's configuration, which must be empty"))
	}
	if c.DataDir == "" {
		c.DataDir = c.Name + ".etcd" // as etcd does
	}
	if m.peerURLs != "" {
		var err error
		if c.Advertise.Peer, err = config.ParseURLs(m.peerURLs); err != nil {
			return nil, cmdutil.UsageError(fmt.Errorf("--peer-urls: %w", err))
		}
	}
	if mode != config.ModeServer || m.peerURLs != "" { // the remaining settings are not known yet
		return c, nil
	}
	if _, err := c.Validate(); err != nil {
		return nil, cmdutil.UsageError(err)
	}
	return c, nil
}

// printStart prints the location of the member's KEK and the command that starts the member.
func (m *restoredMember) printStart(w io.Writer, c *config.Config) error {
	if err := printKeyLocation(w, c); err != nil {
		return err
	}

	kek := ""
	if m.kek != "" {
		kek = " --seal-kek " + shell.Quote(m.kek)
	}
	switch c.Mode {
	case config.ModeServer:
		if clustercmd.ServiceDefaults() != nil && m.file == "" {
			fmt.Fprintln(w, "holdfast.service was not changed: to restore for the service, use --service")
		}
		fmt.Fprint(w, "\nstart it: holdfast server")
		for _, f := range [][2]string{{"config", m.file}, {"data-dir", c.DataDir}, {"name", m.name}, {"advertise-host", m.host}, {"seal-kek", m.kek}} {
			if f[1] != "" {
				fmt.Fprintf(w, " --%s %s", f[0], shell.Quote(f[1]))
			}
		}
		fmt.Fprintln(w)
	case config.ModeConsul:
		fmt.Fprintf(w, "\nstart it with its previous configuration: holdfast consul agent -server -data-dir %s%s …\n", shell.Quote(c.DataDir), kek)
	case config.ModeEtcd:
		fmt.Fprintf(w, "\nstart it with its previous flags: holdfast %s --name %s --data-dir %s%s …\n", c.Mode, shell.Quote(c.Name), shell.Quote(c.DataDir), kek)
	}
	return nil
}

func runRestore(cmd *cobra.Command, c *config.Config, from *restore.Source, how restoreFlags, p *cmdutil.Progress) (*rebuild.Restored, error) {
	log, err := logs.Open(config.Log{Level: "warn", Format: "text"}, logs.Streams{Stdout: cmd.ErrOrStderr(), Stderr: cmd.ErrOrStderr()})
	if err != nil {
		return nil, err
	}
	options, err := how.options()
	if err != nil {
		return nil, err
	}
	env := member.System(slog.New(log.Handler()))
	host := hostKeys{userDir: env.UserConfigDir, service: clustercmd.ServiceKey(clustercmd.ServiceDefaults())}
	keyFile, err := host.inherit(cmd.ErrOrStderr(), c)
	if err != nil {
		return nil, err
	}
	r, err := rebuild.Restore(cmd.Context(), c, env, from, options)
	p.End()
	if err != nil && keyFile != "" && !hasKeyring(c.DataDir) {
		err = errors.Join(err, os.Remove(keyFile))
	}
	return r, err
}

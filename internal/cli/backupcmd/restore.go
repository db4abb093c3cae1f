package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/node"
)

var errRestoreInterrupted = cmdutil.WithHint(
	errors.New("interrupted: nothing was restored, and the backups are unchanged"),
	"run the same command again. No member starts on a partly restored data directory",
)

// NewRestore returns the command `holdfast restore`.
func NewRestore() *cobra.Command {
	var o opening
	var m restoredMember
	var how restoreFlags
	var forService, replace bool
	run := func(cmd *cobra.Command, source string, s *serviceRestore) (err error) {
		var r *node.Restored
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
		if r, err = runRestore(cmd, c, from, how, p); err != nil {
			return err
		}
		if s != nil {
			return s.finish(cmd, r, how)
		}
		return how.report(cmd, c, r, m.sayStart)
	}
	cmd := &cobra.Command{
		Use: "restore FROM", Short: "Restore a backup or a point in time as a new cluster", Args: cobra.ExactArgs(1),
		Long: `Create the first member of a new cluster from a backup, in an empty data directory. FROM is a file, - for the standard input, or the
directory or s3://BUCKET/PREFIX of a schedule, from which any moment that is kept can be restored (--at). Only the recovery code of the
cluster's backups is needed.

The new cluster has another id: it and members of the former cluster refuse each other. Clients keep their certificates. Keys, users,
services and authorities are those of the restored moment. Revisions continue far above the former ones, so that watching clients notice that
they have to read again. Join tokens are invalid.

Some state only moves forward, and is carried over from all later backups that
can be read: KMS keys, the recovery code, the records of certificates, and
whatever was revoked, including users and their permissions. The command reports
what it carried over, what it could not read, and what is left to do.

Afterwards start the member, and let others join it. On a host with the package,
--service also starts the member. It stops holdfast.service only after the whole
backup was restored, and keeps the previous data directory under another name.

A backup of Consul agents becomes the data directory of a server: holdfast consul agent -server -data-dir DIR, with its configuration.`,
		Example: `  # As root on a host with the package:
  holdfast restore s3://backups/production --service

  # Elsewhere, to a point in time:
  holdfast restore s3://backups/production --at "10m ago" \
      --code-file code --data-dir holdfast.data
  holdfast server --data-dir holdfast.data`,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case replace && !forService:
				return clustercmd.ErrReplaceAlone
			case !forService:
				return run(cmd, args[0], nil)
			}
			return clustercmd.WithService(cmd, nil, func(p *clustercmd.Service) error {
				return p.Replace(cmd, replace, func(r *clustercmd.Replacement) error { return run(cmd, args[0], &serviceRestore{p, r}) })
			})
		},
	}
	o.flags(cmd)
	m.define(cmd.Flags())
	f := cmd.Flags()
	f.BoolVar(&forService, "service", false, "as root: restore for holdfast.service, with its settings, user and sealing key, and start it")
	f.BoolVar(&replace, "replace", false, clustercmd.ReplaceUsage)
	how.define(cmd)
	return cmd
}

// restoredMember contains the flags that describe the member that a restore creates.
type restoredMember struct{ file, dataDir, name, host, kek, peerURLs string }

func (m *restoredMember) define(f *pflag.FlagSet) {
	f.StringVar(&m.file, "config", "", "the YAML configuration file of \"holdfast server\" for the new member; flags override it")
	f.StringVar(&m.dataDir, "data-dir", "", "the new data directory (default: holdfast.data; for a cluster of \"holdfast etcd\" NAME.etcd; for one of \"holdfast consul agent\" there is none)")
	f.StringVar(&m.name, "name", "", "the member's name")
	f.StringVar(&m.host, "advertise-host", "", "name or address of this host for others (default: its first address)")
	f.StringVar(&m.peerURLs, "peer-urls", "", "for a cluster of \"holdfast etcd\": the member's --initial-advertise-peer-urls")
	f.StringVar(&m.kek, "seal-kek", "", "place of the sealing key, as for \"holdfast server --seal-kek\"")
}

// config returns the configuration for creating the member from a backup of that mode. s is nil
// without --service.
func (m *restoredMember) config(mode config.Mode, s *serviceRestore) (*config.Config, error) {
	if mode != config.ModeServer && (s != nil || m.file != "") {
		return nil, cmdutil.WithHint(fmt.Errorf("this is a backup of `holdfast %s`, but --service and --config are for `holdfast server`", mode), "restore it with --data-dir instead")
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
		c.Advertise.Peer = config.MustURLs("http://127.0.0.1:8300") // until the agent starts, with the address in its configuration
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
		return nil, cmdutil.UsageError(errors.New("--data-dir is missing: the data_dir of the agent's configuration, an empty directory"))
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
	if mode != config.ModeServer || m.peerURLs != "" { // the rest of the settings is not known yet
		return c, nil
	}
	if _, err := c.Validate(); err != nil {
		return nil, cmdutil.UsageError(err)
	}
	return c, nil
}

// sayStart prints where the member's sealing key is and how to start the member.
func (m *restoredMember) sayStart(w io.Writer, c *config.Config) error {
	if err := sayKey(w, c); err != nil {
		return err
	}
	switch c.Mode {
	case config.ModeServer:
		if clustercmd.ServiceDefaults() != nil && m.file == "" {
			fmt.Fprintln(w, "holdfast.service was not changed: to restore for the service, use --service")
		}
		fmt.Fprint(w, "\nstart it: holdfast server")
		for _, f := range [][2]string{{"config", m.file}, {"data-dir", c.DataDir}, {"name", m.name}, {"advertise-host", m.host}, {"seal-kek", m.kek}} {
			if f[1] != "" {
				fmt.Fprintf(w, " --%s %s", f[0], cmdutil.ShellQuote(f[1]))
			}
		}
		fmt.Fprintln(w)
	case config.ModeConsul:
		fmt.Fprintf(w, "\nstart it with the configuration that it had: holdfast consul agent -server -data-dir %s …\n", cmdutil.ShellQuote(c.DataDir))
	case config.ModeEtcd:
		fmt.Fprintf(w, "\nstart it with the flags that it had: holdfast %s --name %s --data-dir %s …\n", c.Mode, cmdutil.ShellQuote(c.Name), cmdutil.ShellQuote(c.DataDir))
	}
	return nil
}

func runRestore(cmd *cobra.Command, c *config.Config, from *restore.Source, how restoreFlags, p *cmdutil.Progress) (*node.Restored, error) {
	log, err := logs.Open(config.Log{Level: "warn", Format: "text"}, logs.Streams{Stdout: cmd.ErrOrStderr(), Stderr: cmd.ErrOrStderr(), Now: time.Now})
	if err != nil {
		return nil, err
	}
	options, err := how.options()
	if err != nil {
		return nil, err
	}
	env := node.System(slog.New(log.Handler()))
	r, err := node.Restore(cmd.Context(), c, env, from, options)
	p.End()
	return r, err
}

package clustercmd

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/standby"
)

func newSalvage() *cobra.Command {
	c := config.Server()
	var f serverFlags
	cmd := &cobra.Command{
		Use: "salvage", Short: "Serve a standby's previous copy as a read-only cluster", Args: cobra.NoArgs,
		Long: `Serve a data directory that "holdfast standby reseed" or
"holdfast standby abandon" has set aside. The command runs until it is
interrupted. The data is served as a separate, read-only cluster that accepts
the certificates of the primary cluster. Use the read-only cluster to recover
lost writes and reapply them to the primary cluster. This command does not
change the primary cluster.

By default, the peer and public listeners use free loopback ports.`,
		Example: `  holdfast standby salvage --data-dir standby.data.replaced-20260102T030405Z \
      --listen-client https://127.0.0.1:12379
  holdfast ctl --endpoints https://127.0.0.1:12379 get --prefix "" \
      --cacert admin/ca.pem \
      --client-cert admin/cert.pem --client-key admin/key.pem`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := useFreePorts(cmd, "listen-peer", "listen-public"); err != nil {
				return err
			}
			final, log, err := f.prepare(cmd, c)
			if err != nil || log == nil {
				return err
			}
			return errors.Join(salvage(cmd.Context(), final, member.System(log.Logger)), log.Close())
		},
	}
	f.define(cmd.Flags(), c)
	hideStartFlags(cmd)
	return cmd
}

func salvage(ctx context.Context, c *config.Config, env member.Env) (err error) {
	if info, err := os.Lstat(filepath.Clean(c.DataDir)); err == nil && info.Mode()&fs.ModeSymlink != 0 && os.Geteuid() == 0 {
		return datadir.ErrLink.WithHint("%s is a link; specify the directory that was set aside", c.DataDir)
	}
	useServiceKey(c, &env)
	if env.FS, err = datadir.Confine(env.FS, c.DataDir); err != nil {
		return err
	}
	if datadir.Confined(env.FS) && env.UserConfigDir == "" { // for the admin socket and its context
		if env.UserConfigDir, err = os.MkdirTemp("", "holdfast-salvage-"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(env.UserConfigDir)) }()
	}
	revision, err := standby.Salvage(ctx, standby.Options{Config: c, Env: env})
	if err != nil {
		return err
	}
	log := env.Log
	if revision != 0 {
		log = log.With("revision", revision)
	}
	log.Info("serving the copy as a separate, read-only cluster", "endpoints", c.Listen.Client.String())
	return supervised(ctx, c, env, serve)
}

// useFreePorts sets each of the named flags that is still unset to a free loopback port.
func useFreePorts(cmd *cobra.Command, names ...string) error {
	for _, name := range names {
		if cmd.Flags().Changed(name) {
			continue
		}
		l, err := new(net.ListenConfig).Listen(cmd.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		defer l.Close() // keep it open until the loop ends, so that the ports differ
		if err := cmd.Flags().Set(name, "https://"+l.Addr().String()); err != nil {
			return err
		}
	}
	return nil
}

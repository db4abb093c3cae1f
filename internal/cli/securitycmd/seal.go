package securitycmd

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
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/node"
)

// offline contains the flags for opening the data directory of a stopped member.
type offline struct{ dataDir, kek, mode string }

func (o *offline) flags(cmd *cobra.Command, usage string) {
	f := cmd.Flags()
	f.StringVar(&o.dataDir, "data-dir", "", usage)
	f.StringVar(&o.kek, "seal-kek", "", "place of the sealing key (default: where the member stores it)")
	f.StringVar(&o.mode, "made-by", "", "the command that created the directory, server or etcd, which determines the default place of the key (default: try both)")
}

// open opens the directory. Without --made-by both default places of the key are tried.
func (o *offline) open(stderr io.Writer) (*datadir.Dir, error) {
	log, err := logs.Open(config.Log{Level: "warn", Format: "text"}, logs.Streams{Stdout: stderr, Stderr: stderr, Now: time.Now})
	if err != nil {
		return nil, err
	}
	try := func(c *config.Config) (*datadir.Dir, error) {
		c.DataDir, c.Seal.KEK = o.dataDir, o.kek
		return datadir.OpenExisting(c, datadir.System(slog.New(log.Handler())))
	}
	switch o.mode {
	case "server":
		return try(config.Server())
	case "etcd":
		return try(config.Etcd())
	case "":
	default:
		return nil, cmdutil.UsageError(fmt.Errorf("--made-by %q: server or etcd", o.mode))
	}
	d, err := try(config.Server())
	if err == nil || errors.Is(err, datadir.ErrLocked) {
		return d, err
	}
	d, second := try(config.Etcd())
	if second == nil || second.Error() == err.Error() {
		return d, second
	}
	return nil, errors.Join(err, second)
}

// NewSeal returns the command `holdfast seal`.
func NewSeal() *cobra.Command {
	cmd := &cobra.Command{
		Use: "seal", Short: "Manage encryption at rest and its recovery codes",
		Long: `Everything in the data directory is encrypted and authenticated. The key that decrypts its keyring (KEYRING) is outside of the
directory: in a file, a variable, a pass phrase, a systemd credential, or a recovery code on paper.`,
		Example: `  holdfast seal status
  holdfast seal recovery create > code`,
	}
	cmd.AddCommand(newSealStatus(), newSealRecovery(), newEncryption(), newReencrypt())
	return cmd
}

func newSealStatus() *cobra.Command {
	var t cmdutil.Target
	var o offline
	cmd := &cobra.Command{
		Use: "status", Short: "Show which key opens a data directory and what this protects against", Args: cobra.NoArgs,
		Long: `Show which key opens a data directory and what this protects against. Without --data-dir a running member answers; with it, the
directory of a stopped member is read.`,
		Example: `  holdfast seal status

  # For a stopped member:
  holdfast seal status --data-dir holdfast.data`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var s datadir.Sealing
			if o.dataDir == "" {
				var all node.Status
				if err := cmdutil.Call(cmd.Context(), &t, "status", nil, &all); err != nil {
					return err
				}
				s = all.Sealing
			} else {
				cmdutil.WarnUnused(cmd, "with --data-dir")
				d, err := o.open(cmd.ErrOrStderr())
				if err != nil {
					return err
				}
				s = d.Sealing()
				if err := d.Close(); err != nil {
					return err
				}
			}
			if cmdutil.WantsJSON(cmd) {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), s)
			}
			w := cmd.OutOrStdout()
			fmt.Fprintf(w, "fingerprint  %s\ngeneration   %d\nopened by    %s\nprotection   %s\n", s.Fingerprint, s.Generation, s.Key, s.Protects)
			for _, slot := range s.Slots {
				fmt.Fprintf(w, "slot         %s\n", slot)
			}
			return nil
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	o.flags(cmd, "read this data directory instead of calling a running member")
	return cmd
}

func newSealRecovery() *cobra.Command {
	cmd := &cobra.Command{
		Use: "recovery", Short: "Recovery codes",
		Example: "  holdfast seal recovery create > code",
	}
	var t cmdutil.Target
	var o offline
	create := &cobra.Command{
		Use: "create", Short: "Create a recovery code for a member's keyring, shown once", Args: cobra.NoArgs,
		Long: `Create a recovery code for a member's keyring. Without --data-dir this is the running member in the client context; with it, a
stopped one. The code is printed once and not stored. To open a data directory with it, write it to a file and start the member
with --seal-kek recovery-file:PATH.

The code takes effect only after it was written. Earlier codes remain valid.`,
		Example: `  holdfast seal recovery create > code

  # If the key is lost, start the member with the code.
  holdfast server --seal-kek recovery-file:code`,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			change := cmdutil.NewCodeChange(cmd, &t, cmdutil.PathKeyringCode, false)
			if o.dataDir != "" {
				cmdutil.WarnUnused(cmd, "with --data-dir")
				d, openErr := o.open(cmd.ErrOrStderr())
				if openErr != nil {
					return openErr
				}
				defer func() { err = errors.Join(err, d.Close()) }()
				change.Call = keyringSteps(d)
			}
			if err := change.Run(cmd.Context()); err != nil {
				return err
			}
			fmt.Fprintln(cmd.ErrOrStderr(), "the code is in force: write it down and keep it apart from the host; it is shown only this once")
			return nil
		},
	}
	cmdutil.AddResultFlag(create)
	t.AddFlags(create)
	o.flags(create, "read this data directory instead of calling a running member")
	cmd.AddCommand(create)
	return cmd
}

// keyringSteps answers the requests of a CodeChange from the keyring of a stopped member.
func keyringSteps(d *datadir.Dir) func(ctx context.Context, path string, body, into any) error {
	return func(ctx context.Context, _ string, body, into any) error {
		if step, _ := body.(admintypes.CodeStep); step.Code != "" {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := d.AddRecoveryCode(step.Code); err != nil {
				return err
			}
		}
		if state, ok := into.(*admintypes.CodeState); ok {
			state.InForce = d.RecoveryCodes()
		}
		return nil
	}
}

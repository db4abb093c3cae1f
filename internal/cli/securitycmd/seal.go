package securitycmd

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/logs"
)

// offlineFlags contains the flags for opening the data directory of a stopped member.
type offlineFlags struct {
	dataDir, kek, mode string
	users              *userIDs // set only by tests
}

// userIDs are the user who runs a command and the owner of its data directory.
type userIDs struct{ caller, owner int }

// refuseRoot returns an error if root is about to create files in another user's data directory.
func (o *offlineFlags) refuseRoot(hint string) error {
	users := o.users
	if users == nil {
		owner, _ := cmdutil.OwnerOf(o.dataDir) // 0 if the owner is unknown
		users = &userIDs{caller: os.Geteuid(), owner: owner}
	}
	if users.caller != 0 || users.owner == 0 {
		return nil
	}
	return cmdutil.WithHint(fmt.Errorf("%s belongs to user %d, who could not read the files that root would write; nothing was changed", o.dataDir, users.owner), hint)
}

func (o *offlineFlags) flags(cmd *cobra.Command, usage string) {
	f := cmd.Flags()
	f.StringVar(&o.dataDir, "data-dir", "", usage)
	f.StringVar(&o.kek, "seal-kek", "", "location of the current key encryption key (KEK) of --data-dir (default: the member's default location)")
	f.StringVar(&o.mode, "made-by", "", "command that created the data directory (server or etcd), used to locate the default KEK (default: try both)")
}

// open opens the data directory of a member.
func (o *offlineFlags) open(stderr io.Writer) (*datadir.Dir, error) {
	return o.openWith(datadir.OpenExisting, stderr)
}

// openWith opens the data directory.
func (o *offlineFlags) openWith(open func(*config.Config, datadir.Env) (*datadir.Dir, error), stderr io.Writer) (d *datadir.Dir, err error) {
	err = o.tryModes(stderr, func(c *config.Config, env datadir.Env) (bool, error) {
		d, err = open(c, env)
		return c.Mode == config.ModeServer && errors.Is(err, datadir.ErrLocked), err
	})
	return d, err
}

// tryModes calls use with the configuration that --made-by names. Without that flag, it tries both
// default locations of the key encryption key (KEK), until use succeeds or reports a final error.
func (o *offlineFlags) tryModes(stderr io.Writer, use func(*config.Config, datadir.Env) (final bool, err error)) error {
	log, err := logs.Open(config.Log{Level: "warn", Format: "text"}, logs.Streams{Stdout: stderr, Stderr: stderr})
	if err != nil {
		return err
	}
	configs := map[string][]*config.Config{"server": {config.Server()}, "etcd": {config.Etcd()}, "": {config.Server(), config.Etcd()}}[o.mode]
	if configs == nil {
		return cmdutil.UsageError(fmt.Errorf("--made-by %q: expected server or etcd", o.mode))
	}
	var first error
	for _, c := range configs {
		c.DataDir, c.Seal.KEK = o.dataDir, o.kek
		switch final, err := use(c, datadir.System(slog.New(log.Handler()))); {
		case err == nil || final:
			return err
		case first != nil && first.Error() != err.Error():
			return errors.Join(first, err)
		default:
			first = err
		}
	}
	return first
}

// NewSeal returns the command `holdfast seal`.
func NewSeal() *cobra.Command {
	cmd := &cobra.Command{
		Use: "seal", Short: "Manage encryption at rest, its keys and its recovery codes",
		Long: `Manage encryption at rest. Everything in the data directory is encrypted and
authenticated with keys from its keyring (the file KEYRING).

The keyring is encrypted with a key encryption key (KEK), which is kept outside
the directory. The KEK can be a file, an environment variable, a passphrase, a
systemd credential, or a key in a KMS plugin, a transit engine or a TPM. A
recovery code unlocks the keyring if the KEK is lost.`,
		Example: `  holdfast seal status
  holdfast rotate data-keys --all-members
  holdfast seal recovery create > code`,
	}
	cmd.AddCommand(newSealStatus(), newSealSlots(), newSealVerify(), newSealRecovery(), newEncryption(), newReencrypt())
	return cmd
}

package clustercmd

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
)

const initHelp = `Create the files from which all members of a cluster start: holdfast.yaml and
the join secret. The command works offline. Run it once, and copy both files to
every host. With --helm, it writes the chart's values and the files of its
Secret instead.

The command prints the backup recovery code once and stores it nowhere. Keep
the code offline; it is the only secret that a restore needs.

The command never overwrites a file, and an identical second run changes
nothing. S3 credentials belong in the environment of the members.`

// initFlags holds the flags of `holdfast init`.
type initFlags struct {
	hosts   []string
	dir, to string
	helm    bool
	named   config.Config // only Datacenter and Domain are set
}

// initResult is the output of `holdfast init --output json`.
type initResult struct {
	Changed bool     `json:"changed"`
	Files   []string `json:"files"`          // the configuration, the join secret and, for Helm, the KEK
	Code    string   `json:"code,omitempty"` // only the first run knows the backup recovery code
	CodeID  string   `json:"codeId"`
}

// NewInit returns the command `holdfast init`.
func NewInit() *cobra.Command {
	var o initFlags
	cmd := &cobra.Command{
		Use: "init", Short: "Create the configuration and the secrets of a cluster", Long: initHelp, Args: cobra.NoArgs,
		Example: `  holdfast init --hosts 10.0.0.1,10.0.0.2,10.0.0.3 \
      --backup-to s3://backups/production --out production
  holdfast init --helm --backup-to s3://backups/production --out production`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.validate(cmd); err != nil {
				return cmdutil.UsageError(err)
			}
			if _, err := os.Lstat(o.files()[0]); err == nil {
				return o.confirm(cmd)
			}
			return o.create(cmd)
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&o.hosts, "hosts", nil, "all members, each as HOST, NAME=HOST or NAME=HOST:PORT, separated by commas")
	f.StringVar(&o.dir, "out", "", "directory for the files; it is created if necessary")
	f.StringVar(&o.to, "backup-to", "", "backup destination: s3://BUCKET/PREFIX, or a directory that all members share")
	f.StringVar(&o.named.Datacenter, "datacenter", "", "name of the cluster in Consul's API and in DNS, which cannot be changed later (default dc1)")
	f.StringVar(&o.named.Domain, "domain", "", "DNS domain of the service catalog, which cannot be changed later (default consul)")
	f.BoolVar(&o.helm, "helm", false, "write values and secrets for the Helm chart, which lists the members itself")
	cmdutil.AddResultFlag(cmd)
	cmdutil.PrintableTree(cmd, "out")
	return cmd
}

func (o *initFlags) validate(cmd *cobra.Command) error {
	if err := o.named.Site().Validate(); err != nil {
		return fmt.Errorf("--%w", err)
	}
	switch _, err := (config.Cluster{Members: o.hosts}).Entries(); {
	case o.helm == (len(o.hosts) > 0):
		return errors.New("specify either --hosts with all members, or --helm")
	case o.dir == "":
		return errors.New("--out is missing: specify a directory for the files")
	case err != nil:
		return fmt.Errorf("--hosts: %s", strings.TrimPrefix(err.Error(), "cluster.members: "))
	case cmd.Flags().Changed("backup-to"):
		if err := backup.CheckConfigured(o.to); err != nil {
			return fmt.Errorf("--backup-to: %s", fault.From(err).Hint)
		}
	}
	return nil
}

// files returns the value of initResult.Files.
func (o *initFlags) files() []string {
	if o.helm {
		return []string{filepath.Join(o.dir, "values.yaml"), filepath.Join(o.dir, "secret", "join-secret"), filepath.Join(o.dir, "secret", "kek")}
	}
	return []string{filepath.Join(o.dir, "holdfast.yaml"), filepath.Join(o.dir, "join-secret")}
}

// create writes the files. The configuration appears only after its code has been shown, and the
// next run reuses the secrets of an interrupted run.
func (o *initFlags) create(cmd *cobra.Command) error {
	if cmdutil.IsNullDevice(cmd.OutOrStdout()) {
		return cmdutil.WithHint(errors.New("the backup recovery code would be lost"), "do not redirect the output to "+os.DevNull)
	}
	secret, err := o.createSecrets()
	if err != nil {
		return err
	}
	code, kek, err := seal.NewRecoveryCode()
	if err != nil {
		return err
	}
	key, err := backupfile.NewPublicKey(cmd.Context(), kek, secret)
	if err != nil {
		return err
	}
	r := initResult{Changed: true, Files: o.files(), Code: string(code.Reveal()), CodeID: kek.ID()}
	if err := writeNew(r.Files[0], o.configuration(key), 0o644, func() error {
		var text strings.Builder
		if !cmdutil.WantsJSON(cmd) {
			fmt.Fprintf(&text, initCodeText, r.Code)
		} else if err := cmdutil.PrintJSON(&text, r); err != nil {
			return err
		}
		return cmdutil.WriteSecret(cmd.Context(), cmd.OutOrStdout(), text.String())
	}); err != nil {
		return cmdutil.WithHint(fmt.Errorf("cannot create %s: %w", r.Files[0], err), "run the command again; if it prints a recovery code, that code replaces any code above")
	}
	o.printSteps(cmdutil.Notes(cmd))
	return nil
}

// createSecrets creates the secrets that do not exist yet, and returns the join secret.
func (o *initFlags) createSecrets() (certs.JoinSecret, error) {
	names := o.files()[1:]
	secret, err := certs.NewJoinSecret(rand.Reader)
	if err := cmp.Or(err, os.MkdirAll(filepath.Dir(names[0]), 0o700)); err != nil {
		return secret, err
	}
	texts := []string{secret.Text(), strings.TrimSpace(string(seal.NewKeyText().Reveal()))}
	for i, name := range names {
		if err := writeNew(name, texts[i]+"\n", 0o600, func() error { return nil }); err != nil && !errors.Is(err, fs.ErrExist) {
			return secret, err
		}
	}
	return o.readSecrets()
}

// readSecrets checks that all secrets exist, and returns the join secret.
func (o *initFlags) readSecrets() (secret certs.JoinSecret, err error) {
	for i, name := range o.files()[1:] {
		text, err := userfile.ReadSecret(name)
		if err == nil && i == 0 {
			secret, err = certs.ParseJoinSecret(text)
		}
		if err != nil {
			return secret, cmdutil.WithHint(fmt.Errorf("cannot use %s: %w", name, err), "copy the file back from a member, or choose another --out for a new cluster")
		}
	}
	return secret, nil
}

// writeNew atomically creates a file that must not exist. It calls ready when only the file's name
// is missing.
func writeNew(name, text string, mode fs.FileMode, ready func() error) error {
	w := atomicfile.Writer{Publish: func(from, to string) error {
		if err := ready(); err != nil {
			return err
		}
		if err := os.Link(from, to); err == nil {
			return nil
		}
		if _, err := os.Lstat(to); err == nil {
			return fs.ErrExist
		}
		return os.Rename(from, to) // the file system has no hard links
	}}
	return w.Write(name, func(f *os.File) error {
		_ = f.Chmod(mode) // overrides the umask; if the file system refuses, the file stays private
		_, err := f.WriteString(text)
		return err
	})
}

// confirm succeeds if the existing files are valid and agree with the flags.
func (o *initFlags) confirm(cmd *cobra.Command) error {
	name := o.files()[0]
	c, err := o.existing(name)
	if err != nil {
		return err
	}
	if c.Site().Or(config.DefaultSite()) != o.named.Site().Or(config.DefaultSite()) {
		return cmdutil.WithHint(fmt.Errorf("%s already exists with another datacenter or domain, and was not changed", name),
			"if its cluster has never started, edit the file. Otherwise, choose another --out for a new cluster")
	}
	have := c.Cluster
	listed, _ := have.Entries()
	wanted, _ := config.Cluster{Members: o.hosts}.Entries()
	if !slices.Equal(listed, wanted) || have.Backup.To != o.to || have.Backup.PublicKey == "" {
		return cmdutil.WithHint(fmt.Errorf("%s already exists with other settings, and was not changed", name),
			"edit the file to change that cluster's members or backup destination, or choose another --out for a new cluster")
	}
	key, err := backupfile.ParsePublicKey(have.Backup.PublicKey)
	if err == nil {
		_, err = o.readSecrets() // a rotation may have replaced the join secret
	}
	if err != nil {
		return err
	}
	return cmdutil.PrintResult(cmd, initResult{Files: o.files(), CodeID: key.Code},
		"%s is up to date; the first run printed its backup recovery code\n", o.dir)
}

// existing returns the settings in the file of an earlier run.
func (o *initFlags) existing(name string) (*config.Config, error) {
	if !o.helm {
		c := config.Server()
		return c, c.ReadFile(name)
	}
	var values struct {
		Cluster config.Cluster
		Config  config.Site
	}
	data, err := userfile.ReadConfig(name)
	if err != nil {
		return nil, err
	}
	docs, err := userfile.ForeignYAML(data)
	for _, doc := range docs {
		err = cmp.Or(err, doc.Decode(&values)) // the chart checks the other values
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", name, err)
	}
	return &config.Config{Cluster: values.Cluster, Datacenter: values.Config.Datacenter, Domain: values.Config.Domain}, err
}

package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/keyprovider"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/service"
)

// These are the paths of the configuration file and the KEK of the packaged systemd unit.
const (
	packagedConfig = "/etc/holdfast/holdfast.yaml"
	packagedKey    = "/etc/holdfast/sealing.key"
)

// Service is the member or standby that holdfast.service runs. Commands that are run with --service
// modify the Service.
type Service struct {
	*service.Unit
	Config    *config.Config // derived from the unit's command line
	orStandby bool           // the unit can run a standby
}

// WithService calls f with the service on this host. The unit's own settings apply, so WithService
// rejects all server flags that are not in allowed.
func WithService(cmd *cobra.Command, allowed []string, f func(*Service) error) (err error) {
	member := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(serverFlags).define(member, config.Server())
	cmd.Flags().Visit(func(fl *pflag.Flag) {
		if (member.Lookup(fl.Name) != nil || fl.Name == "peer-urls" || fl.Name == "or-standby") && !slices.Contains(allowed, fl.Name) {
			err = cmdutil.UsageError(fmt.Errorf("--%s cannot be combined with --service, which uses the service's settings: change them in %s", fl.Name, packagedConfig))
		}
	})
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return cmdutil.WithHint(errors.New("--service requires root"), "run the same command with sudo")
	}
	unit, err := service.Open(cmd.Context(), service.System())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unit.Close()) }()
	p := &Service{Unit: unit}
	if p.Config, p.orStandby, err = unitConfig(unit.Args[1:], unit.WorkingDir); err != nil {
		return fmt.Errorf("failed to read the settings of %s: %v", service.Name, err) // not a usage error of this command
	}
	return f(p)
}

// unitConfig returns the configuration that `holdfast server` would use if started with args in
// dir.
func unitConfig(args []string, dir string) (c *config.Config, orStandby bool, err error) {
	cmd, flags, f, s := &cobra.Command{}, config.Server(), serverFlags{}, serviceFlags{}
	f.define(cmd.Flags(), flags)
	s.define(cmd.Flags())
	if err := cmd.ParseFlags(args); err != nil {
		return nil, false, err
	}
	if err := cobra.NoArgs(cmd, cmd.Flags().Args()); err != nil {
		return nil, false, err
	}
	absolute := func(path string) string {
		if path == "" || filepath.IsAbs(path) {
			return path
		}
		return filepath.Join(dir, path)
	}
	f.file = absolute(f.file)
	if c, err = f.load(cmd, flags); err != nil {
		return nil, false, err
	}
	// A ~ refers to the home directory of the unit's user, but this command runs as root.
	if err := c.EachPath(func(path *string) error {
		if _, err := os.Stat(absolute(*path)); err != nil && strings.HasPrefix(*path, "~") {
			return fmt.Errorf("%s depends on the current user; use an absolute path", *path)
		}
		return nil
	}); err != nil {
		return nil, false, err
	}
	c.DataDir = filepath.Clean(absolute(c.DataDir))
	_, err = c.Validate()
	return c, s.orStandby, err
}

// context returns the client context that the service's member has written.
func (p *Service) context() (contexts.Context, error) {
	f, err := contexts.Load(p.ConfigDir)
	if err != nil {
		return contexts.Context{}, err
	}
	return f.Get("")
}

// status returns the status of the service's own member.
func (p *Service) status(ctx context.Context) (*admintypes.Status, error) {
	c, err := p.context()
	if err != nil {
		return nil, err
	}
	c.Endpoints = c.Endpoints[:min(1, len(c.Endpoints))] // the rest belong to other members
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	s, err := adminclient.New(cmdutil.ClientOptions(c)).Status(ctx)
	return &s, err
}

// describeData describes the contents of the service's data directory. It returns "" if the
// directory is empty or does not exist.
func (p *Service) describeData(ctx context.Context) string {
	if names, err := os.ReadDir(p.Config.DataDir); len(names) == 0 && (err == nil || errors.Is(err, os.ErrNotExist)) {
		return ""
	}
	if standby, _ := failover.HoldsStandby(p.Config.DataDir); standby {
		return "a standby's copy of a cluster"
	}
	s, err := p.status(ctx)
	if err != nil {
		return "the data of a member that is not responding"
	}
	return fmt.Sprintf("a running member of cluster %s (members: %d, revision: %d)", s.Cluster, len(s.Members), s.Revision)
}

// confirmReplace returns nil if the service has no data, or if the operator agrees to move the data
// aside.
func (p *Service) confirmReplace(cmd *cobra.Command, replace bool) error {
	if replace {
		return nil
	}
	content, dir := p.describeData(cmd.Context()), p.Config.DataDir
	if content == "" {
		return nil
	}

	err := cmdutil.Confirm(cmd, fmt.Sprintf("%s contains %s.\nStop the service and keep that directory as %[1]s.replaced-TIME?", dir, content))
	if errors.Is(err, cmdutil.ErrNoTerminal) {
		return cmdutil.WithHint(err, "to confirm, repeat the command with --replace") // These commands have no --yes.
	}
	return err
}

// Replacement is a new data directory for the service.
type Replacement struct {
	*service.Stage
	Config   *config.Config // the service's configuration, with the new directory
	previous string         // location of the previous data, if any; set by Commit
}

// Replace calls f with an empty data directory. The service is not changed unless f commits the
// directory.
func (p *Service) Replace(cmd *cobra.Command, agreed bool, f func(*Replacement) error) (err error) {
	if p.Config.Joins() {
		return cmdutil.WithHint(errors.New("the service is configured to join a cluster"), "remove the join token from its configuration; a member does not need the token after joining")
	}
	if err := p.useKey(cmd.Context()); err != nil {
		return err
	}
	if err := p.confirmReplace(cmd, agreed); err != nil {
		return err
	}
	stage, err := p.Stage(p.Config.DataDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stage.Close()) }()
	c := *p.Config
	c.DataDir, c.Bootstrap.ForceNewCluster = stage.Dir, false
	return f(&Replacement{Stage: stage, Config: &c})
}

// useKey makes the service's KEK available to this process.
func (p *Service) useKey(ctx context.Context) error {
	switch kind, at, _ := strings.Cut(p.Config.Seal.KEK, ":"); {
	case kind == "credential":
		dir, err := p.Credential(ctx, at)
		if err != nil {
			return err
		}
		return os.Setenv("CREDENTIALS_DIRECTORY", dir)
	case keyprovider.Is(kind): // its paths are absolute
		return nil
	case (kind == "file" || kind == "passphrase-file") && filepath.IsAbs(at) && !datadir.Within(p.Config.DataDir, at):
		if _, err := os.Stat(at); err != nil { // the service could not read a key created by root
			return fmt.Errorf("failed to check the key encryption key (KEK) of %s: %w", service.Name, err)
		}
		return nil
	}
	return cmdutil.WithHint(fmt.Errorf("--service cannot use the key encryption key (KEK) %q", p.Config.Seal.KEK),
		"set seal.kek to credential:sealing-key in "+packagedConfig+", to a key provider, or to an absolute path outside the data directory")
}

// Commit starts the service on the new directory, and waits until observe confirms that it works.
func (r *Replacement) Commit(ctx context.Context, once service.Once, observe func(context.Context) error) (err error) {
	r.previous, err = r.Stage.Commit(ctx, once)
	if err != nil && !errors.Is(err, service.ErrStillStarting) {
		return err
	}
	if err == nil {
		err = awaitService(ctx, observe)
	}
	if err == nil {
		return nil
	}
	done := "the service was started on its new data directory"
	if r.previous != "" {
		done += ", and the previous data is in " + r.previous
	}
	return cmdutil.WithHint(fmt.Errorf("%s, but the service did not become ready: %v", done, err), "check the service with `systemctl status holdfast` and `journalctl -u holdfast`")
}

// awaitService calls observe until it succeeds. If joinTimeout elapses first, awaitService returns
// the last error.
func awaitService(ctx context.Context, observe func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	for {
		err := observe(ctx)
		if err == nil {
			return nil
		}
		if !wait.For(ctx, 200*time.Millisecond) {
			return err
		}
	}
}

// Serves returns a function that checks that the service's member serves clients as a voter, and
// that ok accepts its status.
func (p *Service) Serves(ok func(*admintypes.Status) error) func(context.Context) error {
	return func(ctx context.Context) error {
		s, err := p.status(ctx)
		switch {
		case err != nil:
			return err
		case !s.Serves(s.Member):
			return errors.New("the member has no leader, is not a voter yet, or is still starting")
		}
		return ok(s)
	}
}

// PrintPrevious prints where the previous data is, and warns if root's commands will not reach the
// service.
func (r *Replacement) PrintPrevious(w io.Writer) {
	if r.previous != "" {
		fmt.Fprintf(w, "the previous data is in %s; delete it when you no longer need it\n", r.previous)
	}
	if dirs := cmdutil.ContextDirs(); len(dirs) > 1 {
		if own, err := contexts.Load(dirs[0]); err == nil && len(own.Contexts) > 0 {
			fmt.Fprintf(w, "root has its own client contexts; to reach the service, set XDG_CONFIG_HOME=%s\n", contexts.ServiceDir)
		}
	}
}

// ServiceDefaults returns the configuration in packagedConfig, or nil if this host has none.
func ServiceDefaults() *config.Config {
	c := config.Server()
	if c.ReadFile(packagedConfig) != nil || !filepath.IsAbs(c.DataDir) {
		return nil
	}
	return c
}

// IsServiceDir reports whether dir is the data directory of unit and its KEK is a credential or a
// provider, which a command does not find by default. unit may be nil.
func IsServiceDir(dir string, unit *config.Config) bool {
	abs, err := filepath.Abs(dir)
	if err != nil || unit == nil || abs != filepath.Clean(unit.DataDir) {
		return false
	}
	kind, _, _ := strings.Cut(unit.Seal.KEK, ":")
	return kind == "credential" || keyprovider.Is(kind)
}

// ServiceKey returns the location from which a command can read the KEK of unit, or "" if unit is
// nil.
func ServiceKey(unit *config.Config) string {
	switch {
	case unit == nil:
		return ""
	case strings.HasPrefix(unit.Seal.KEK, "credential:"):
		return "file:" + packagedKey
	}
	return unit.Seal.KEK
}

// PrintSealing prints where the KEK of a new member is, and what encryption at rest protects with
// that KEK. It prints nothing if a process of an earlier release has not reported the KEK.
func PrintSealing(w io.Writer, s admintypes.Sealing) {
	if s.Key == "" {
		return
	}
	var providers []string
	for _, slot := range s.Slots {
		_, id, _ := strings.Cut(slot, ": ")
		if kind, _, _ := strings.Cut(id, ":"); keyprovider.Is(kind) {
			providers = append(providers, id)
		}
	}
	key := cmdutil.Printable(s.Key)
	if len(providers) > 0 {
		fmt.Fprintf(w, "the key encryption key (KEK) is in the key provider %s, configured by %s\n", cmdutil.Printable(strings.Join(providers, " or ")), key)
	} else {
		fmt.Fprintf(w, "the key encryption key (KEK) is %s\n", key)
	}
	fmt.Fprintf(w, "encryption at rest %s\n", cmdutil.Printable(s.Protects))
	if len(providers) == 0 && strings.HasPrefix(s.Key, "file:") {
		fmt.Fprintln(w, "the KEK is a key file on this host's disk; to move it to a key provider, run `holdfast rotate kek --to LOCATION`")
	}
}

package securitycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/keyprovider"
	"holdfast.dev/holdfast/internal/security/seal"
)

// sealRotation holds the flags of `holdfast rotate data-keys` and `holdfast rotate kek`.
type sealRotation struct {
	sealTarget
	kek, noWait, service bool
	patch                bool
	to, newKey, out      string
	recoveryFiles        []string
	rate                 int

	request admintypes.SealRequest // set by prepare
	stdout  io.Writer              // receives the text for the source, if --new-key or --out is -
}

const ownKeyrings = `Each member and each standby has its own keyring. Earlier releases cannot open a
data directory after a rotation.`

// NewRotateDataKeys returns the command `holdfast rotate data-keys`.
func NewRotateDataKeys() *cobra.Command {
	return new(sealRotation).define(&cobra.Command{
		Use: "data-keys", Short: "Rotate the keys that encrypt a member's files",
		Long: `Rotate the data keys of a member while it serves requests. The member creates a
new generation of keys, re-encrypts its files in the background, and destroys
the previous generation when no file uses it. The command waits for the result.
If the command is interrupted or the member restarts, the member continues.

` + ownKeyrings,
		Example: "  holdfast rotate data-keys --all-members",
	})
}

// NewRotateKEK returns the command `holdfast rotate kek`.
func NewRotateKEK() *cobra.Command {
	r := &sealRotation{kek: true}
	return r.defineKEK(&cobra.Command{
		Use: "kek", Short: "Rotate or move a member's key encryption key (KEK)",
		Long: `Replace the key encryption key (KEK) of a member, and then rotate its data keys.
The member first adds a slot for the new KEK and tests it. The previous KEK
works until the running member has opened the new slot with its configured
source. If the source is a key file that the member can replace, one command
completes the change. Otherwise, the command reports the change as pending,
exits with status 0, and prints the remaining steps.

On a host with the Holdfast package, --service performs all steps, including a
restart of holdfast.service. If it is interrupted, run it again.

` + ownKeyrings,
		Example: `  # Replace the key in a member's key file.
  holdfast rotate kek --member a

  # Replace the key of the packaged service.
  holdfast rotate kek --service

  # Prepare a new key for a Secret that all members share.
  holdfast rotate kek --new-key new.key --all-members

  # Do the same in a pod, and print the key as a patch for the Secret.
  holdfast rotate kek --new-key - --patch --all-members > kek.json

  # Move from a key file to a KMS plugin.
  holdfast rotate kek --to kms:/run/kms/plugin.sock`,
	})
}

// define adds the action and the flags of every rotation to cmd.
func (r *sealRotation) define(cmd *cobra.Command) *cobra.Command {
	r.changes = true
	cmd.Args, cmd.RunE = cobra.NoArgs, func(cmd *cobra.Command, _ []string) error { return r.run(cmd) }
	cmd.Flags().BoolVar(&r.service, "service", false, "act on holdfast.service (requires root)")
	addWaitFlags(cmd, &r.rate, &r.noWait)
	r.flags(cmd, "rotate the keys of every member, one member at a time")
	return cmd
}

// defineKEK is like define, but also adds the flags for a new KEK.
func (r *sealRotation) defineKEK(cmd *cobra.Command) *cobra.Command {
	f := r.define(cmd).Flags()
	f.StringVar(&r.to, "to", "", "`LOCATION` of the new KEK on the member's host, in the syntax of --seal-kek")
	f.StringVar(&r.newKey, "new-key", "", "use the key in this local `FILE` as the new KEK, and create the file if it is missing")
	f.StringVar(&r.out, "out", "", "with --to, write the text to store in the configured source to this new `FILE`")
	cmdutil.AcceptStdout(cmd, "out")
	cmdutil.AcceptStdout(cmd, "new-key")
	cmdutil.AddPatchFlag(cmd, &r.patch, kekKey)
	cmdutil.AddEphemeralFlag(cmd)
	f.Lookup("service").Usage = "act on holdfast.service, and replace its key and restart it if necessary (requires root)"
	addRecoveryFlag(cmd, &r.recoveryFiles)
	return cmd
}

func addRecoveryFlag(cmd *cobra.Command, files *[]string) {
	cmd.Flags().StringArrayVar(files, "recovery-file", nil, "local `FILE` with a recovery code of the keyring; required for a TPM, and once for each code of an earlier release (repeatable)")
}

func addWaitFlags(cmd *cobra.Command, rate *int, noWait *bool) {
	cmdutil.SizeVar(cmd.Flags(), rate, "rate", 0, "bytes to re-encrypt per second, such as 64MiB (default: the member's default rate)")
	cmd.Flags().BoolVar(noWait, "no-wait", false, "exit when re-encryption has started")
}

func (r *sealRotation) run(cmd *cobra.Command) error {
	if err := r.prepare(cmd); err != nil {
		return err
	}
	if r.service {
		return r.runService(cmd)
	}
	out, err := r.prepareOutput(cmd)
	if err != nil {
		return err
	}
	defer out.Discard()
	if r.stdout != nil { // a closed pipe must not end the command before it has withdrawn its slots
		unread := make(chan os.Signal, 1)
		signal.Notify(unread, syscall.SIGPIPE)
		defer signal.Stop(unread)
	}
	return r.with(cmd, func(rings []*keyring) error {
		if r.patch && !r.all && rings[0].peers != 0 {
			return cmdutil.WithHint(errors.New("the patch would lock out the other members that share the Secret; nothing was changed"), "add --all-members")
		}
		if err := r.loadNewKey(); err != nil {
			return err
		}
		w := cmdutil.Notes(cmd)
		results, err := r.runEach(cmd, rings, r.kek, func(ctx context.Context, k *keyring) (sealResult, error) {
			return r.rotate(ctx, w, cmd.ErrOrStderr(), k)
		})
		printKeyringAdvice(w, results)
		if err == nil {
			err = r.printNextSteps(cmd.Context(), w, rings, results, out)
		}
		switch {
		case err == nil:
		case r.stdout != nil:
			withdraw(cmd.Context(), w, rings, results)
		case r.kek && r.all:
			err = cmdutil.WithHint(err, "do not change a source that the members share: a member without the new slot could not start. Fix the cause, and run the same command again")
		}
		if err == nil && r.all {
			fmt.Fprintln(w, "standbys have their own keyrings; run the command on their hosts with --service or --endpoints unix://ADMIN-SOCKET")
		}
		return r.printResults(cmd, results, err)
	})
}

// prepare checks the flags and builds the request, except for its key.
func (r *sealRotation) prepare(cmd *cobra.Command) (err error) {
	problem := ""
	switch {
	case r.to != "" && r.newKey != "":
		problem = "specify only one of --to and --new-key"
	case r.out != "" && (r.to == "" || r.service):
		problem = "--out requires --to, and cannot be combined with --service"
	case r.newKey == cmdutil.Stdout && r.service:
		problem = "--new-key - cannot be combined with --service"
	case r.patch && r.newKey != cmdutil.Stdout && r.out != cmdutil.Stdout:
		problem = "--patch requires --new-key - or --out -"
	case r.service && (r.all || r.member != "" || r.offline != offlineFlags{}):
		problem = "--service acts on this host's service: omit --member, --all-members, --data-dir, --seal-kek and --made-by"
	case r.offline.dataDir == "" && r.offline.kek != "":
		problem = "--seal-kek is the current key of a stopped member and requires --data-dir; to specify the new key, use --to with `holdfast rotate kek`"
	}
	if problem != "" {
		return cmdutil.UsageError(errors.New(problem))
	}
	r.request = admintypes.SealRequest{Op: admintypes.SealRotateData, BytesPerSecond: int64(r.rate)}
	if r.kek {
		r.request.Op = admintypes.SealRotateKEK
	}
	if r.to != "" {
		if r.request.To, err = absoluteLocation(cmd, r.to); err != nil {
			return err
		}
	}
	if r.request.RecoveryCodes, err = loadRecoveryCodes(r.recoveryFiles); err != nil {
		return err
	}
	if !r.service && (r.newKey != "" || len(r.recoveryFiles) > 0) {
		return r.refusePlaintext()
	}
	return nil
}

// absoluteLocation checks the location of a new KEK and makes its paths absolute, because the
// member has a different working directory.
func absoluteLocation(cmd *cobra.Command, location string) (string, error) {
	c := config.Config{Seal: config.Seal{KEK: location}}
	switch kind, at, err := c.Seal.Source(); {
	case err != nil:
		return "", cmdutil.UsageError(err)
	case kind == "recovery-file":
		return "", cmdutil.WithHint(cmdutil.UsageError(errors.New("a recovery code cannot be added as a key encryption key (KEK)")), "to add a recovery code, run: holdfast seal recovery create")
	case keyprovider.Is(kind):
		return absoluteProvider(cmd, kind, at)
	}
	if err := cmdutil.ExpandConfig(cmd, &c); err != nil {
		return "", err
	}
	err := c.EachPath(func(path *string) (err error) {
		*path, err = filepath.Abs(*path)
		return err
	})
	return c.Seal.KEK, err
}

// absoluteProvider is absoluteLocation for a provider, whose location has the form
// TARGET?NAME=VALUE&NAME=VALUE.
func absoluteProvider(cmd *cobra.Command, kind, at string) (string, error) {
	cwd, err := os.Getwd()
	if err != nil {
		return "", err
	}
	absolute := func(path *string, base string) {
		if err = cmp.Or(err, cmdutil.ExpandPaths(cmd, path)); *path != "" && !filepath.IsAbs(*path) {
			*path = filepath.Join(base, *path)
		}
	}
	target, query, hasOptions := strings.Cut(at, "?")
	if kind != "transit" && !strings.HasPrefix(target, "unix:") {
		absolute(&target, cwd)
	}
	options := strings.Split(query, "&")
	for i, option := range options {
		if name, value, _ := strings.Cut(option, "="); strings.HasSuffix(name, "-file") {
			absolute(&value, strings.NewReplacer("%", "%25", "&", "%26").Replace(cwd))
			options[i] = name + "=" + value
		}
	}
	if hasOptions {
		target += "?" + strings.Join(options, "&")
	}
	if err != nil {
		return "", err
	}
	if _, err := keyprovider.Open(kind, target); err != nil {
		return "", cmdutil.WithHint(cmdutil.UsageError(err), cmdutil.HintOf(err))
	}
	return kind + ":" + target, nil
}

// loadRecoveryCodes returns the codes in the named files.
func loadRecoveryCodes(files []string) (codes []string, err error) {
	for _, name := range files {
		code, err := cmdutil.ReadRecoveryCode(name)
		if err != nil {
			return nil, err
		}
		if _, err := seal.RecoveryKEK(code); err != nil {
			return nil, fmt.Errorf("--recovery-file %s: %w", name, err)
		}
		codes = append(codes, string(code.Reveal()))
	}
	return codes, nil
}

// refusePlaintext returns an error if a secret in a request could cross the network unencrypted.
func (t *sealTarget) refusePlaintext() error {
	if t.offline.dataDir != "" {
		return nil
	}
	c, err := t.Resolve()
	if err != nil {
		return err
	}
	for _, endpoint := range c.Endpoints {
		if !strings.Contains(endpoint, "://") {
			endpoint = "http://" + endpoint
		}
		u, err := url.Parse(endpoint)
		if err != nil || u.Scheme != "http" || u.Hostname() == "localhost" {
			continue // the client reports an invalid endpoint
		}
		if ip, err := netip.ParseAddr(u.Hostname()); err != nil || !ip.IsLoopback() {
			return cmdutil.WithHint(fmt.Errorf("the key or recovery code would be sent to %s without TLS; nothing was changed", u.Host),
				"use an https endpoint, a loopback endpoint on the member's host, or --data-dir while the member is stopped")
		}
	}
	return nil
}

// loadNewKey adds the key in --new-key to the request.
func (r *sealRotation) loadNewKey() (err error) {
	if r.newKey == cmdutil.Stdout {
		r.request.Key, r.request.KeepSource = string(seal.NewKeyText().Reveal()), true
	} else if r.newKey != "" {
		r.request.Key, err = durableKey(r.newKey)
	}
	return err
}

// durableKey returns the text of a key file. A missing file is first created and synced, so that no
// slot depends on a key that could be lost.
func durableKey(path string) (string, error) {
	text, err := seal.FileText(path, true)
	if err == nil {
		_, err = text.KEK()
	}
	if err != nil {
		return "", err
	}
	return strings.Join(text.Lines(), "\n") + "\n", nil
}

// rotate performs the rotation on one keyring.
func (r *sealRotation) rotate(ctx context.Context, w, stderr io.Writer, k *keyring) (sealResult, error) {
	s, err := k.change(ctx, w, r.request)
	switch {
	case err != nil:
		return sealResult{}, err
	case r.kek && s.Pending != nil:
		k.say(w, fmt.Sprintf("the change is PENDING: the new KEK has slot %d, and the previous KEK still opens the keyring", s.Pending.Slot))
		return newResult(outcomePending, s), nil
	}
	return k.finish(ctx, w, stderr, s, r.noWait)
}

// printNextSteps prints how to complete the pending KEK changes, and writes their source text to
// out. It must be called only if no keyring failed, because the keyrings may share a source.
func (r *sealRotation) printNextSteps(ctx context.Context, w io.Writer, rings []*keyring, results []sealResult, out *cmdutil.PendingFiles) error {
	var source []string // the distinct lines of all members, so that one text serves all of them
	var pending []int
	for i, result := range results {
		if result.Outcome != outcomePending {
			continue
		}
		pending = append(pending, i)
		for line := range strings.Lines(result.Pending.Source) {
			if line = strings.TrimSpace(line); line != "" && !slices.Contains(source, line) {
				source = append(source, line)
			}
		}
	}
	switch {
	case r.stdout != nil:
		if err := r.printSource(ctx, source); err != nil {
			return err
		}
	case r.out != "" && len(source) == 0:
		fmt.Fprintf(w, "%s was not written, because no text needs to be stored in the configured source\n", r.out)
	case r.out != "":
		if err := out.Write([]byte(strings.Join(source, "\n") + "\n")); err != nil {
			return cmdutil.WithHint(err, "the previous KEK still works; run the command again with another --out file")
		}
		fmt.Fprintf(w, "the text for the configured source is in %s\n", r.out)
	case len(source) > 0:
		fmt.Fprintln(w, "the text for the configured source is:")
		for _, line := range source {
			fmt.Fprintln(w, "  "+cmdutil.Printable(line))
		}
	}
	if len(pending) == 0 {
		return nil
	}
	if r.newKey != "" && r.stdout == nil {
		fmt.Fprintf(w, "the new key is in %s\n", r.newKey)
	}
	if r.all {
		fmt.Fprintln(w, "every member has a slot for the new KEK, so you can now update a source that the members share, such as a Kubernetes Secret")
	} else if rings[0].peers > 0 {
		fmt.Fprintln(w, "CAUTION: if other members share this source, such as a Kubernetes Secret, run the command with --all-members before you change the source")
	}
	for _, i := range pending {
		rings[i].say(w, "next: "+results[i].Pending.Next)
	}
	fmt.Fprintln(w, "keep the previous KEK until `holdfast seal status` shows no pending change")
	return nil
}

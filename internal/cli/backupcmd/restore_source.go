package backupcmd

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/seal"
)

// KeyFlags contains the flags for decrypting a backup.
type KeyFlags struct {
	codeFiles, identities []string
	signer                string
	anySigner             bool
}

// AddFlags defines the flags on cmd.
func (k *KeyFlags) AddFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringArrayVar(&k.codeFiles, "code-file", nil, "file containing a backup recovery code (repeatable; default: HOLDFAST_BACKUP_CODE, or a prompt)")
	f.StringArrayVar(&k.identities, "identity", nil, "file containing a recipient's age identity from age-keygen, to use instead of the recovery code (repeatable)")
	f.StringVar(&k.signer, "signed-by", "", "expected signing key of the backup, as printed by \"holdfast backup recovery show\"; requires --identity")
	f.BoolVar(&k.anySigner, "any-signer", false, "accept a backup signed by any key; requires --identity")
}

// Given reports whether any of the flags is set.
func (k *KeyFlags) Given() bool {
	return len(k.codeFiles)+len(k.identities) > 0 || k.signer != "" || k.anySigner
}

// Keys reads the keys that the flags specify.
func (k *KeyFlags) Keys(cmd *cobra.Command, stdinTaken bool) (out backupfile.Keys, err error) {
	if len(k.identities) == 0 && (k.signer != "" || k.anySigner) {
		return out, cmdutil.UsageError(errors.New("--signed-by and --any-signer require --identity; with a recovery code, the signature is always checked"))
	}
	out.AnySigner = k.anySigner
	for _, name := range k.identities {
		text, err := userfile.ReadText(name, userfile.MaxSecret)
		if err != nil {
			return out, err
		}
		list, err := age.ParseIdentities(bytes.NewReader(text))
		if err != nil {
			return out, cmdutil.UsageError(fmt.Errorf("--identity %s: %w", name, err))
		}
		out.Identities = append(out.Identities, list...)
	}
	if k.signer != "" {
		if out.Signer, err = backupfile.ParseSigner(k.signer); err != nil {
			return out, err
		}
	}
	var codes []seal.Secret
	for _, name := range k.codeFiles {
		code, err := cmdutil.ReadRecoveryCode(name)
		if err != nil {
			return out, err
		}
		// Reject a mistyped code here, or it would look like a valid code that does not match a
		// later file.
		if _, err := seal.RecoveryKEK(code); err != nil {
			return out, cmdutil.WithHint(fmt.Errorf("--code-file %s: %w", name, err), "store one code in each file, and repeat --code-file for multiple codes")
		}
		codes = append(codes, code)
	}
	if len(codes)+len(out.Identities) == 0 {
		code, err := askCode(cmd, stdinTaken)
		if err != nil {
			return out, err
		}
		codes = append(codes, code)
	}
	if len(codes) > 0 {
		out.Code, out.MoreCodes = &codes[0], codes[1:]
	}
	return out, nil
}

func askCode(cmd *cobra.Command, stdinTaken bool) (seal.Secret, error) {
	if text := os.Getenv("HOLDFAST_BACKUP_CODE"); text != "" {
		return seal.NewSecret([]byte(strings.TrimSpace(text))), nil
	}
	if stdinTaken || !cmdutil.IsTerminal(os.Stdin) {
		return seal.Secret{}, cmdutil.UsageError(errors.New("the recovery code is missing: use --code-file or set HOLDFAST_BACKUP_CODE"))
	}
	text, err := cmdutil.AskSecret(cmd.Context(), os.Stdin, cmd.ErrOrStderr(), "backup recovery code")
	return seal.NewSecret(bytes.TrimSpace(text)), err
}

// selection contains the flags that select a cluster and a history at a destination.
type selection struct{ cluster, history string }

func (s *selection) parse() (cluster uint64, history *backuptypes.History, err error) {
	if s.cluster != "" {
		if cluster, err = strconv.ParseUint(s.cluster, 16, 64); err != nil || cluster == 0 {
			return 0, nil, cmdutil.UsageError(fmt.Errorf("--cluster %q: expected an ID of 16 hexadecimal digits", s.cluster))
		}
	}
	if s.history != "" {
		history = new(backuptypes.History)
		if err := history.UnmarshalText([]byte(s.history)); err != nil {
			return 0, nil, cmdutil.UsageError(fmt.Errorf("--history: %w", err))
		}
	}
	return cluster, history, nil
}

// sourceFlags contains the flags for finding and decrypting a backup.
type sourceFlags struct {
	KeyFlags
	selection
	at          string
	minRevision int64
	stopAtGap   bool
}

func (o *sourceFlags) flags(cmd *cobra.Command) {
	o.KeyFlags.AddFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&o.at, "at", "", `point in time to restore: a revision, or a time such as "5m ago", "2026-12-22 14:00" (local) or 2026-12-22T14:00:00Z (default: the newest state)`)
	f.StringVar(&o.cluster, "cluster", "", "ID of the cluster, if the destination contains backups of several clusters")
	f.StringVar(&o.history, "history", "", "ID of the backup history to use, as shown by \"holdfast backup list\" (default: the history that contains the point in time)")
	f.BoolVar(&o.stopAtGap, "stop-at-gap", false, "stop at the first file that is missing, is corrupt or needs another recovery code, and use the last recoverable state")
	f.Int64Var(&o.minRevision, "min-revision", 0, "fail if the last revision in the backup is lower than this revision")
}

// options builds the restore options from the flags, and reads the keys that they specify. Progress
// is reported to p.
func (o *sourceFlags) options(cmd *cobra.Command, from string, p *cmdutil.Progress) (out restore.Options, err error) {
	out = restore.Options{
		From: from, Stdin: cmd.InOrStdin(), Getenv: os.Getenv, MinRevision: o.minRevision, StopAtGap: o.stopAtGap || faultinject.IgnoreGap.Planted(),
		Progress: p.Add, Files: p.Files, Note: p.Note,
	}
	if _, err := os.Stat(from); err != nil { // an earlier release may have written to a mistyped URL
		if err := checkDestination(from); err != nil {
			return out, err
		}
	}
	if out.Cluster, out.History, err = o.parse(); err != nil {
		return out, err
	}
	if o.at != "" {
		now := time.Now()
		at, err := backupplan.ParsePointInTime(o.at, now)
		if err != nil {
			return out, cmdutil.UsageError(fmt.Errorf("--at %q: %w", o.at, err))
		}
		out.Revision, out.Time = at.Revision, at.Time
		p.Note(fmt.Sprintf("--at %q is %s", o.at, describePointInTime(at, now)))
	}
	out.Keys, err = o.Keys(cmd, from == "-")
	return out, err
}

// describePointInTime returns a description of how the value of --at was interpreted.
func describePointInTime(p backupplan.Target, now time.Time) string {
	if p.Revision != 0 {
		return fmt.Sprintf("revision %d", p.Revision)
	}
	const layout = "2006-01-02 15:04:05.999 MST"
	text := p.Time.UTC().Format(layout)
	if _, offset := p.Time.In(now.Location()).Zone(); offset != 0 {
		text = p.Time.In(now.Location()).Format(layout) + ", which is " + text
	}
	if p.Time.After(now) {
		return text + " (in the future)"
	}
	return fmt.Sprintf("%s (%s ago)", text, cmdutil.FormatDuration(now.Sub(p.Time).Round(time.Second)))
}

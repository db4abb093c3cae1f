package securitycmd

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newEncryption() *cobra.Command {
	cmd := &cobra.Command{
		Use: "encryption", Short: "Manage the Kubernetes EncryptionConfiguration",
		Long: `Manage the Kubernetes EncryptionConfiguration that the cluster applies to stored
values.

All data on disk is always encrypted at rest. If a member is started with
--encryption-provider-config FILE, values are additionally encrypted in
kube-apiserver's format, so they stay encrypted in backups, snapshots and copies
of the store. To encrypt existing values, run "holdfast seal reencrypt".`,
		Example: `  holdfast seal encryption status
  holdfast seal encryption audit`,
	}
	cmd.AddCommand(newEncryptionStatus(), newEncryptionAudit(), newEncryptionForget())
	return cmd
}

func newEncryptionStatus() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "status", Short: "Show the active encryption configuration", Args: cobra.NoArgs,
		Example: "  holdfast seal encryption status",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := api.EncryptionStatus.Call(cmd.Context(), &t, api.None{})
			if err != nil {
				return err
			}
			if cmdutil.WantsJSON(cmd) {
				// If the configuration cannot be loaded, the command fails in both output formats.
				if err := cmdutil.PrintJSON(cmd.OutOrStdout(), s); err != nil || !s.Declared || s.Failure == "" {
					return err
				}
			}
			w := cmd.OutOrStdout()
			switch {
			case !s.Declared:
				fmt.Fprintln(w, "no encryption configuration: values are stored as written")
			case s.Failure != "":
				return fmt.Errorf("cannot load the encryption configuration declared by member %s: %s", s.Member, s.Failure)
			case s.InForce == 0:
				fmt.Fprintln(w, "the encryption configuration was withdrawn: values are stored as written, and encrypted values cannot be read")
			default:
				fmt.Fprintf(w, "configuration  %d, declared by member %s\nkeys           %s...\nmembers        %d declare a configuration, %d declare this one\n",
					s.InForce, s.Member, s.Prefix, s.Members, s.Same)
			}
			return nil
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}

func newEncryptionAudit() *cobra.Command {
	var t cmdutil.Target
	var output string
	cmd := &cobra.Command{
		Use: "audit", Short: "Count stored values by resource, provider and key", Args: cobra.NoArgs,
		Long: `Count the stored values by resource, provider and encryption key. The command
reads the latest version of every key at a single revision, and decrypts each
value to check it.

A value is "stale" if it is not stored with the currently configured provider
and key. Values that cannot be read are listed with the reason and an example
key. The exit code is 1 if any value is unreadable.`,
		Example: "  holdfast seal encryption audit",
		RunE: func(cmd *cobra.Command, _ []string) error {
			a, err := auditAll(cmd.Context(), &t)
			if err != nil {
				return err
			}
			if output == "json" {
				err = cmdutil.PrintJSON(cmd.OutOrStdout(), a)
			} else {
				err = a.print(cmd.OutOrStdout())
			}
			if err == nil && a.failed() > 0 {
				err = fmt.Errorf("%d values cannot be read", a.failed())
			}
			return err
		},
	}
	t.AddFlags(cmd)
	cmdutil.AddOutputFlag(cmd, &output)
	return cmd
}

func newEncryptionForget() *cobra.Command {
	var t cmdutil.Target
	var unknown bool
	cmd := &cobra.Command{
		Use: "forget", Short: "Delete the record of a previous encryption configuration", Args: cobra.NoArgs,
		Long: `Delete the cluster's record of previous encryption configurations. While the
record exists, the store rejects any value that references one of the recorded
keys but cannot be decrypted.

The command fails while a member declares a configuration, or while any value
encrypted by the store remains. Before you run the command, make "identity: {}"
the first provider in the file, run "holdfast seal reencrypt", and restart every
member without the file.

Use --unknown-keys if the store rejects values that kube-apiserver encrypted.
Every value whose key is not in the active configuration is then served as
stored. The active configuration and the stored values are not modified. To read
a value that the store encrypted with a removed key, start a member with that
key.`,
		Example: `  holdfast seal encryption forget

  # If the store rejects values that kube-apiserver has encrypted:
  holdfast seal encryption forget --unknown-keys`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if unknown {
				inForce, err := forgetKeys(cmd, &t)
				if err != nil {
					return err
				}
				if inForce {
					return cmdutil.PrintIfJSON(cmd, map[string]bool{"configurationInForce": true})
				}
			}
			if _, err := api.ForgetEncryption.Call(cmd.Context(), &t, api.Empty{}); err != nil {
				return err
			}
			return cmdutil.PrintResult(cmd, map[string]bool{"configurationInForce": false}, "record deleted: values are stored and served as written\n")
		},
	}
	cmdutil.AddResultFlag(cmd)
	cmd.Flags().BoolVar(&unknown, "unknown-keys", false, "skip decryption of values whose encryption key is not in the active configuration")
	t.AddFlags(cmd)
	return cmd
}

// forgetKeys deletes the store's record of the keys that are not in the active configuration, and
// then prints an audit of the values. forgetKeys reports whether a configuration is active.
func forgetKeys(cmd *cobra.Command, t *cmdutil.Target) (inForce bool, err error) {
	if _, err := api.ForgetEncryptionKeys.Call(cmd.Context(), t, api.Empty{}); err != nil {
		return false, err
	}
	a, err := auditAll(cmd.Context(), t)
	if err != nil {
		return false, fmt.Errorf("the unknown keys were forgotten, but the stored values could not be verified: %w", err)
	}
	if err := a.print(cmdutil.Notes(cmd)); err != nil {
		return false, err
	}
	fmt.Fprintln(cmd.ErrOrStderr(), `note: values "encrypted by a client" are served as stored; if a key listed above belongs to the store, start a member with that key again`)
	if n := a.failed(); n > 0 {
		return false, cmdutil.WithHint(
			fmt.Errorf("the unknown keys were forgotten, but %d values still cannot be read", n),
			"if kube-apiserver and the store have a key of the same name, rotate the store's key to another name, then run this command again",
		)
	}
	if a.InForce != 0 {
		fmt.Fprintln(cmdutil.Notes(cmd), "all values can be read; the configuration stays active")
	}
	return a.InForce != 0, nil
}

// encryptionAudit is the combined result of all steps of an encryption audit.
type encryptionAudit struct {
	InForce  int64              `json:"inForce"`
	Revision int64              `json:"revision"`
	Keys     int64              `json:"keys"`
	Counts   []admintypes.Count `json:"counts"`
}

func auditAll(ctx context.Context, t *cmdutil.Target) (*encryptionAudit, error) {
	a := &encryptionAudit{Counts: []admintypes.Count{}}
	var req admintypes.StepRequest
	for {
		s, err := api.AuditEncryption.Call(ctx, t, req)
		if err != nil {
			return nil, err
		}
		if a.Revision != 0 && s.InForce != a.InForce {
			return nil, errConfigChanged
		}
		a.InForce, a.Revision, a.Keys = s.InForce, s.Revision, a.Keys+s.Keys
		for _, c := range s.Counts {
			a.add(c)
		}
		if len(s.Next) == 0 {
			slices.SortFunc(a.Counts, func(x, y admintypes.Count) int {
				return strings.Compare(x.Resource+"\x00"+x.Stored+"\x00"+x.Failure, y.Resource+"\x00"+y.Stored+"\x00"+y.Failure)
			})
			return a, nil
		}
		req = admintypes.StepRequest{From: s.Next, Revision: s.Revision}
	}
}

// errConfigChanged is returned if the encryption configuration changes during an audit or a
// rewrite.
var errConfigChanged = fault.New(fault.Conflict, "the encryption configuration changed while the command was running").WithHint("run the command again")

func (a *encryptionAudit) add(c admintypes.Count) {
	for i := range a.Counts {
		have := &a.Counts[i]
		if have.Resource == c.Resource && have.Stored == c.Stored && have.Stale == c.Stale && have.Foreign == c.Foreign && have.Failure == c.Failure {
			have.Keys += c.Keys
			return
		}
	}
	a.Counts = append(a.Counts, c)
}

func (a *encryptionAudit) stale() (n int64) {
	for _, c := range a.Counts {
		if c.Stale {
			n += c.Keys
		}
	}
	return n
}

func (a *encryptionAudit) failed() (n int64) {
	for _, c := range a.Counts {
		if c.Failure != "" {
			n += c.Keys
		}
	}
	return n
}

func (a *encryptionAudit) print(w io.Writer) error {
	tw := cmdutil.NewTable(w)
	tw.Printf("RESOURCE\tSTORED AS\tVALUES\tSTATE\n")
	for _, c := range a.Counts {
		resource, state := c.Resource, "as configured"
		if resource == "" {
			resource = "(no object)"
		}
		switch {
		case c.Failure != "":
			state = fmt.Sprintf("CANNOT BE READ: %s, for example %s", c.Failure, c.Example)
		case c.Stale:
			state = "stale"
		case c.Foreign:
			state = "encrypted by a client"
		}
		tw.Printf("%s\t%s\t%d\t%s\n", resource, c.Stored, c.Keys, state)
	}
	if len(a.Counts) == 0 {
		tw.Printf("(no keys)\n")
	}
	return tw.Flush()
}

func newReencrypt() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "reencrypt", Short: "Re-encrypt values with the active encryption configuration", Args: cobra.NoArgs,
		Long: `Re-encrypt every value that does not match the active encryption configuration:
plaintext values, and values that do not use the first provider and its first
key. Run this command after a key rotation.

A value is not overwritten if a client changes it concurrently. Leases are
preserved, and watchers see a modification with an unchanged value. You can stop
the command and run it again at any time.

Finally, the command checks every value again. If no value is unreadable or
stale, the command reports that the previous keys can be removed from the
configuration file.`,
		Example: "  holdfast seal reencrypt",
		RunE:    func(cmd *cobra.Command, _ []string) error { return reencrypt(cmd, &t) },
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}

// maxRewriteRounds limits the number of passes over all keys. One pass is enough unless the
// configuration changes concurrently.
const maxRewriteRounds = 3

func reencrypt(cmd *cobra.Command, t *cmdutil.Target) error {
	ctx := cmd.Context()
	status, err := api.EncryptionStatus.Call(ctx, t, api.None{})
	if err != nil {
		return err
	}
	switch {
	case !status.Declared:
		return fault.New(fault.Conflict, "no encryption configuration has been declared").WithHint("start a member with --encryption-provider-config FILE")
	case status.InForce == 0:
		return fault.New(fault.Conflict, "no encryption configuration is active").WithHint("start a member with --encryption-provider-config FILE; to store all values in plaintext, make `identity: {}` the first provider")
	}
	for round := 1; ; round++ {
		written, err := rewriteAll(cmd, t)
		if err != nil {
			return err
		}
		a, err := auditAll(ctx, t)
		if err != nil {
			return err
		}
		if a.stale() > 0 && round < maxRewriteRounds {
			continue
		}
		err = reportRewrite(cmd, status, a, written)
		return cmp.Or(err, cmdutil.PrintIfJSON(cmd, map[string]any{"reencrypted": written, "complete": err == nil, "audit": a}))
	}
}

func rewriteAll(cmd *cobra.Command, t *cmdutil.Target) (written int64, err error) {
	var req admintypes.StepRequest
	var keys int64
	inForce := int64(-1)
	for {
		s, err := api.Reencrypt.Call(cmd.Context(), t, req)
		if err != nil {
			return written, errors.Join(err, errors.New("the values re-encrypted so far are saved; run the command again to continue"))
		}
		if inForce >= 0 && s.InForce != inForce {
			return written, errConfigChanged
		}
		inForce, keys, written = s.InForce, keys+s.Keys, written+s.Written
		if len(s.Next) == 0 {
			return written, nil
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "%d keys scanned, %d values re-encrypted\n", keys, written)
		req.From = s.Next
	}
}

func reportRewrite(cmd *cobra.Command, status admintypes.EncryptionStatus, a *encryptionAudit, written int64) error {
	w := cmdutil.Notes(cmd)
	fmt.Fprintf(w, "re-encrypted %d of %d values\n", written, a.Keys)
	if err := a.print(w); err != nil {
		return err
	}
	if n := a.failed(); n > 0 {
		return fault.New(fault.Corrupt, fmt.Sprintf("%d values cannot be read: do not remove any key from the configuration", n)).
			WithHint("add the provider that encrypted these values to the configuration, or delete the values; if kube-apiserver encrypted them, run: holdfast seal encryption forget --unknown-keys")
	}
	if n := a.stale(); n > 0 {
		return fault.New(fault.Conflict, fmt.Sprintf("%d values are still stale: do not remove any key from the configuration", n)).WithHint("run the command again")
	}
	fmt.Fprintf(w, "verified at revision %d: all values are readable and none is stale\n", a.Revision)
	fmt.Fprintln(w, "for each resource, providers and keys after the first are not used anymore and can be removed from the file")
	if status.Same < status.Members {
		fmt.Fprintf(w, "however, %d members were started with a different file, which becomes active if this one is withdrawn: give them this file first\n", status.Members-status.Same)
	}
	fmt.Fprintf(w, "previous versions keep their old encryption until they are compacted: holdfast ctl compact %d\n", a.Revision)
	return nil
}

// printStored prints an etcd key and its value as stored, without decrypting it.
func printStored(cmd *cobra.Command, t *cmdutil.Target, key string) error {
	s, err := api.StoredValue.Call(cmd.Context(), t, admintypes.StoredRequest{Key: []byte(key)})
	if err != nil {
		return err
	}
	if cmdutil.WantsJSON(cmd) {
		return cmdutil.PrintJSON(cmd.OutOrStdout(), s)
	}
	w := cmd.OutOrStdout()
	fmt.Fprintf(w, "%s: revision %d, version %d, %d bytes as stored\n", key, s.Revision, s.Version, len(s.Value))
	d := hex.Dumper(w)
	if _, err := d.Write(s.Value); err != nil {
		return err
	}
	return d.Close()
}

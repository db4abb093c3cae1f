package pkicmd

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/certlog"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

func newCALog() *cobra.Command {
	cmd := &cobra.Command{
		Use: "log", Short: "Audit the append-only log of issued certificates",
		Long: `Audit the certificate log. Every certificate that the cluster issues is appended
to a Merkle tree, as in Certificate Transparency. If you keep a checkpoint
outside the cluster, you can detect any removal or modification of the entries
that it covers. These commands verify all proofs locally.`,
		Example: `  # Save a checkpoint once, and verify the log against it regularly.
  holdfast ca log checkpoint > checkpoint
  holdfast ca log verify checkpoint --update`,
	}
	cmd.AddCommand(newCALogCheckpoint(), newCALogVerify(), newCALogList(), newCALogProve())
	return cmd
}

func readCheckpoint(file string) (certlog.Checkpoint, error) {
	text, err := userfile.ReadText(file, userfile.MaxSecret)
	if err != nil {
		return certlog.Checkpoint{}, cmdutil.WithHint(err, "create the first checkpoint with: holdfast ca log checkpoint > FILE")
	}
	c, err := certlog.ParseCheckpoint(string(text))
	if err != nil {
		return c, fmt.Errorf("%s: %w", file, err)
	}
	return c, nil
}

// logView is the current state of the log, verified to be consistent with a saved checkpoint.
type logView struct {
	members        *adminclient.Client
	saved, current certlog.Checkpoint
}

// viewLog fetches the current checkpoint. If given is true, viewLog verifies the log against the
// checkpoint in file. given is a separate parameter so that an empty file name, for example from an
// unset shell variable, does not disable the check.
func viewLog(cmd *cobra.Command, t *authorityTarget, file string, given bool) (v logView, err error) {
	if given {
		if v.saved, err = readCheckpoint(file); err != nil {
			return v, err
		}
	}
	if v.members, err = t.Client(); err == nil {
		v.current, err = certlog.FetchCheckpoint(cmd.Context(), v.members, v.saved)
	}
	return v, err
}

// update replaces the saved checkpoint with the current checkpoint.
func (v *logView) update(file string) error {
	if err := atomicfile.Export(file, []byte(v.current.Text)); err != nil {
		return cmdutil.WithHint(err, "the log was verified, but "+file+" still contains the previous checkpoint")
	}
	return nil
}

func newCALogCheckpoint() *cobra.Command {
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "checkpoint", Short: "Print a signed checkpoint to store outside the cluster", Args: cobra.NoArgs,
		Example: "  holdfast ca log checkpoint > checkpoint",
		RunE: func(cmd *cobra.Command, _ []string) error {
			v, err := viewLog(cmd, &t, "", false)
			if err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), v.current)
			}
			if _, err := io.WriteString(cmd.OutOrStdout(), v.current.Text); err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "the log has %d entries; save this checkpoint to a file, and later run: holdfast ca log verify FILE\n", v.current.Size)
			return nil
		},
	}
	t.flags(cmd)
	return cmd
}

func newCALogVerify() *cobra.Command {
	var t authorityTarget
	var update bool
	cmd := &cobra.Command{
		Use: "verify FILE", Short: "Verify that the log is consistent with a saved checkpoint", Args: cobra.ExactArgs(1),
		Example: "  holdfast ca log verify checkpoint --update",
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := viewLog(cmd, &t, args[0], true)
			if err == nil && update {
				err = v.update(args[0])
			}
			if err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), map[string]any{"kept": v.saved, "now": v.current, "updated": update})
			}
			fmt.Fprintf(cmd.OutOrStdout(), "the log is consistent with the checkpoint: %d entries unchanged, %d new\n", v.saved.Size, v.current.Size-v.saved.Size)
			if update {
				fmt.Fprintf(cmd.OutOrStdout(), "wrote the new checkpoint to %s\n", args[0])
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&update, "update", false, "after verifying, replace FILE with the new checkpoint")
	t.flags(cmd)
	return cmd
}

func newCALogList() *cobra.Command {
	var t authorityTarget
	var since string
	var update bool
	cmd := &cobra.Command{
		Use: "list", Short: "Verify and print the entries of the log", Args: cobra.NoArgs,
		Long: `Print the entries of the certificate log in order, one per line, even with
--output json. Each entry is verified before it is printed. Verification fails
if the cluster omits an entry.`,
		Example: `  # List the certificates that were issued after the checkpoint.
  holdfast ca log list --since checkpoint`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if update && since == "" {
				return cmdutil.UsageError(errors.New("--update requires --since FILE"))
			}
			v, err := viewLog(cmd, &t, since, cmd.Flags().Changed("since"))
			if err != nil {
				return err
			}
			err = certlog.FetchEntries(cmd.Context(), v.members, v.current, v.saved.Size, func(e pkitypes.LogEntry) error {
				if t.output == "json" {
					return cmdutil.JSONLines(cmd.OutOrStdout()).Encode(describeEntry(e))
				}
				_, err := fmt.Fprintln(cmd.OutOrStdout(), describeEntry(e))
				return err
			})
			if err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "listed and verified %d of %d entries\n", v.current.Size-v.saved.Size, v.current.Size)
			if update {
				return v.update(since)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&since, "since", "", "verify the log against this checkpoint file and print only newer entries")
	cmd.Flags().BoolVar(&update, "update", false, "after verifying, replace the --since file with the new checkpoint")
	t.flags(cmd)
	return cmd
}

// loggedCertificate describes a log entry. All fields are derived from the leaf, because the proof
// covers nothing else.
type loggedCertificate struct {
	Index    int64     `json:"index"`
	Serial   string    `json:"serial,omitempty"`
	Issuer   string    `json:"issuer,omitempty"`
	Subject  string    `json:"subject,omitempty"`
	Names    []string  `json:"names,omitempty"`
	NotAfter time.Time `json:"notAfter,omitzero"`
	Note     string    `json:"note,omitempty"` // why the fields above are missing
	Leaf     []byte    `json:"leaf"`
}

func describeEntry(e pkitypes.LogEntry) loggedCertificate {
	l := loggedCertificate{Index: e.Index, Leaf: e.Leaf}
	if name, ok := e.Record(); ok {
		l.Note = fmt.Sprintf("only the issuer's key and the serial number are recorded: %q", name)
		return l
	}
	c, err := pemfile.ParseCertificate(e.Leaf)
	if err != nil {
		l.Note = fmt.Sprintf("cannot parse the certificate: %q", err)
		return l
	}
	l.Serial, l.Issuer, l.Subject, l.NotAfter = c.SerialNumber.Text(16), c.Issuer.String(), c.Subject.String(), c.NotAfter
	l.Names = slices.Concat(c.DNSNames, c.EmailAddresses)
	for _, ip := range c.IPAddresses {
		l.Names = append(l.Names, ip.String())
	}
	for _, u := range c.URIs {
		l.Names = append(l.Names, u.String())
	}
	return l
}

// String formats the entry as one line. Names are quoted to prevent log injection.
func (l loggedCertificate) String() string {
	if l.Note != "" {
		return fmt.Sprintf("%d  %s", l.Index, l.Note)
	}
	text := fmt.Sprintf("%d  %s  until %s  %q by %q", l.Index, l.Serial, l.NotAfter.Format(time.DateOnly), l.Subject, l.Issuer)
	if len(l.Names) > 0 {
		text += fmt.Sprintf(" for %q", strings.Join(l.Names, ", "))
	}
	return text
}

// logProof is an inclusion proof for a certificate, which can be verified offline.
type logProof struct {
	pkitypes.LogEntry
	Checkpoint string `json:"checkpoint"`
}

func newCALogProve() *cobra.Command {
	var t authorityTarget
	var kept, saved string
	cmd := &cobra.Command{
		Use: "prove FILE", Short: "Prove that a certificate is in the log", Args: cobra.ExactArgs(1),
		Long: `Prove that the first certificate in FILE is in the certificate log. An inclusion
proof shows only that the certificate was issued, and does not indicate whether
the certificate is still valid.

--output json prints the inclusion proof. The proof can be verified offline
against a checkpoint of the log.`,
		Example: `  holdfast ca log prove db/cert.pem --checkpoint checkpoint

  # Save a proof, and verify it later without the cluster.
  holdfast ca log prove cert.pem --output json > proof.json
  holdfast ca log prove cert.pem --proof proof.json --checkpoint checkpoint`,
		RunE: func(cmd *cobra.Command, args []string) error {
			data, err := userfile.ReadFile(args[0], userfile.MaxSecret)
			if err != nil {
				return err
			}
			chain, err := certs.ParseCertificates(data)
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			var v logView
			var e pkitypes.LogEntry
			if cmd.Flags().Changed("proof") {
				cmdutil.WarnUnused(cmd, "with --proof")
				v.current, e, err = verifySavedProof(saved, kept, chain[0])
			} else if v, err = viewLog(cmd, &t, kept, cmd.Flags().Changed("checkpoint")); err == nil {
				e, err = certlog.FetchEntry(cmd.Context(), v.members, v.current, chain[0])
			}
			if err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), logProof{e, v.current.Text})
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "certificate %x is entry %d in the log of %d entries\n", chain[0].SerialNumber, e.Index, v.current.Size)
			return err
		},
	}
	cmd.Flags().StringVar(&kept, "checkpoint", "", "checkpoint file to verify the log against; with --proof, the proof must be signed with the checkpoint's key")
	cmd.Flags().StringVar(&saved, "proof", "", "verify the proof in this file instead of contacting the cluster")
	t.flags(cmd)
	return cmd
}

// verifySavedProof verifies the inclusion proof in file.
func verifySavedProof(file, keptFile string, cert *x509.Certificate) (in certlog.Checkpoint, e pkitypes.LogEntry, err error) {
	if keptFile == "" {
		return in, e, cmdutil.UsageError(errors.New("--proof requires --checkpoint FILE to identify the trusted log"))
	}
	kept, err := readCheckpoint(keptFile)
	if err != nil {
		return in, e, err
	}
	data, err := userfile.ReadText(file, userfile.MaxSecret)
	if err != nil {
		return in, e, err
	}
	var p logProof
	if _, err = userfile.DecodeJSON(data, &p); err == nil { // a later release may add fields
		in, err = certlog.ParseCheckpoint(p.Checkpoint)
	}
	if err != nil {
		return in, e, cmdutil.WithHint(fmt.Errorf("--proof %s: %v", file, err), "use a file that contains the output of holdfast ca log prove --output json")
	}
	if err := in.SameLog(kept); err != nil {
		return in, e, err
	}
	p.Leaf = cert.Raw
	return in, p.LogEntry, in.Includes(p.LogEntry)
}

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
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/certlog"
	"holdfast.dev/holdfast/internal/security/certs"
)

func newCALog() *cobra.Command {
	cmd := &cobra.Command{
		Use: "log", Short: "The append-only log of all issued certificates, with proofs",
		Long: `Every certificate that the cluster issues goes into a log, a Merkle tree as in Certificate Transparency. Keep a checkpoint of it outside
the cluster: then nobody can remove or change what was issued until then without you noticing. These commands verify all proofs on this host.`,
		Example: `  # Save a checkpoint once, and verify the log against it regularly.
  holdfast ca log checkpoint > checkpoint
  holdfast ca log verify checkpoint --update`,
	}
	cmd.AddCommand(newCALogCheckpoint(), newCALogVerify(), newCALogList(), newCALogProve())
	return cmd
}

func keptCheckpoint(file string) (certlog.Checkpoint, error) {
	text, err := userfile.ReadText(file, userfile.MaxSecret)
	if err != nil {
		return certlog.Checkpoint{}, cmdutil.WithHint(err, "make the first checkpoint with: holdfast ca log checkpoint > FILE")
	}
	c, err := certlog.ParseCheckpoint(string(text))
	if err != nil {
		return c, fmt.Errorf("%s: %w", file, err)
	}
	return c, nil
}

// logView is the log as it is now, verified to continue a checkpoint from before.
type logView struct {
	members   *adminclient.Client
	kept, now certlog.Checkpoint
}

// viewLog asks the cluster for its log. given says whether there is a file with a checkpoint: an empty name, as from a variable that is not set,
// must not turn the check off.
func viewLog(cmd *cobra.Command, t *authorityTarget, file string, given bool) (v logView, err error) {
	if given {
		if v.kept, err = keptCheckpoint(file); err != nil {
			return v, err
		}
	}
	if v.members, err = t.Client(); err == nil {
		v.now, err = certlog.FetchCheckpoint(cmd.Context(), v.members, v.kept)
	}
	return v, err
}

// update replaces the kept checkpoint.
func (v *logView) update(file string) error {
	if err := replaceFile(file, []byte(v.now.Text)); err != nil {
		return cmdutil.WithHint(err, "the log is verified, but "+file+" still has the former checkpoint")
	}
	return nil
}

func newCALogCheckpoint() *cobra.Command {
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "checkpoint", Short: "Print the signed checkpoint of the log, to keep it outside the cluster", Args: cobra.NoArgs,
		Example: "  holdfast ca log checkpoint > checkpoint",
		RunE: func(cmd *cobra.Command, _ []string) error {
			v, err := viewLog(cmd, &t, "", false)
			if err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), v.now)
			}
			if _, err := io.WriteString(cmd.OutOrStdout(), v.now.Text); err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "the log has %d entries; keep this in a file, and later: holdfast ca log verify FILE\n", v.now.Size)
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
		Use: "verify FILE", Short: "Verify that the log has only grown since a checkpoint", Args: cobra.ExactArgs(1),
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
				return cmdutil.PrintJSON(cmd.OutOrStdout(), map[string]any{"kept": v.kept, "now": v.now, "updated": update})
			}
			fmt.Fprintf(cmd.OutOrStdout(), "the log continues the checkpoint: %d entries unchanged, %d new\n", v.kept.Size, v.now.Size-v.kept.Size)
			if update {
				fmt.Fprintf(cmd.OutOrStdout(), "wrote the new checkpoint to %s\n", args[0])
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&update, "update", false, "then replace FILE by the new checkpoint")
	t.flags(cmd)
	return cmd
}

func newCALogList() *cobra.Command {
	var t authorityTarget
	var since string
	var update bool
	cmd := &cobra.Command{
		Use: "list", Short: "Print the entries of the log, each verified", Args: cobra.NoArgs,
		Long: `Print the entries of the log in their order, one a line, also with --output json. Each is verified before it is printed, and
none can be left out.`,
		Example: `  # List the certificates that were issued after the checkpoint.
  holdfast ca log list --since checkpoint`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if update && since == "" {
				return cmdutil.UsageError(errors.New("--update needs --since FILE"))
			}
			v, err := viewLog(cmd, &t, since, cmd.Flags().Changed("since"))
			if err != nil {
				return err
			}
			err = certlog.FetchEntries(cmd.Context(), v.members, v.now, v.kept.Size, func(e certlog.Entry) error {
				if t.output == "json" {
					return cmdutil.JSONLines(cmd.OutOrStdout()).Encode(describeEntry(e))
				}
				_, err := fmt.Fprintln(cmd.OutOrStdout(), describeEntry(e))
				return err
			})
			if err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "listed and verified %d of %d entries\n", v.now.Size-v.kept.Size, v.now.Size)
			if update {
				return v.update(since)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&since, "since", "", "file with a checkpoint: verify that the log continues it, and print only what is new")
	cmd.Flags().BoolVar(&update, "update", false, "then replace that file by the new checkpoint")
	t.flags(cmd)
	return cmd
}

// loggedCertificate describes an entry. All of it comes from the leaf, because only that is proven.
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

func describeEntry(e certlog.Entry) loggedCertificate {
	l := loggedCertificate{Index: e.Index, Leaf: e.Leaf}
	if name, ok := e.Record(); ok {
		l.Note = fmt.Sprintf("only the issuer's key and the serial number are on record: %q", name)
		return l
	}
	c, err := x509.ParseCertificate(e.Leaf)
	if err != nil {
		l.Note = fmt.Sprintf("the certificate cannot be read: %q", err)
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

// String quotes names, so that none can forge a line.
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

// logProof shows without the cluster that a certificate is in the log.
type logProof struct {
	certlog.Entry
	Checkpoint string `json:"checkpoint"`
}

func newCALogProve() *cobra.Command {
	var t authorityTarget
	var kept, saved string
	cmd := &cobra.Command{
		Use: "prove FILE", Short: "Prove that a certificate is in the log", Args: cobra.ExactArgs(1),
		Long: `Prove that the first certificate in FILE is in the log. That says that it was issued, not that it is still valid.

--output json prints the proof. Anybody who has a checkpoint of the log can verify that later, without the cluster.`,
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
			var e certlog.Entry
			if cmd.Flags().Changed("proof") {
				cmdutil.WarnUnused(cmd, "with --proof")
				v.now, e, err = savedProof(saved, kept, chain[0])
			} else if v, err = viewLog(cmd, &t, kept, cmd.Flags().Changed("checkpoint")); err == nil {
				e, err = certlog.FetchEntry(cmd.Context(), v.members, v.now, chain[0])
			}
			if err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), logProof{e, v.now.Text})
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "the certificate %x is entry %d in the log of %d entries\n", chain[0].SerialNumber, e.Index, v.now.Size)
			return err
		},
	}
	cmd.Flags().StringVar(&kept, "checkpoint", "", "file with a checkpoint that the log has to continue; with --proof, whose key has to have signed the proof")
	cmd.Flags().StringVar(&saved, "proof", "", "file with a proof: verify that, and do not ask the cluster")
	t.flags(cmd)
	return cmd
}

// savedProof verifies the proof in a file.
func savedProof(file, keptFile string, cert *x509.Certificate) (in certlog.Checkpoint, e certlog.Entry, err error) {
	if keptFile == "" {
		return in, e, cmdutil.UsageError(errors.New("--proof needs --checkpoint FILE, which says whose log it has to be: anybody can make a log"))
	}
	kept, err := keptCheckpoint(keptFile)
	if err != nil {
		return in, e, err
	}
	data, err := userfile.ReadText(file, userfile.MaxSecret)
	if err != nil {
		return in, e, err
	}
	var p logProof
	if _, err = userfile.DecodeJSON(data, &p); err == nil { // a later release may print more keys
		in, err = certlog.ParseCheckpoint(p.Checkpoint)
	}
	if err != nil {
		return in, e, cmdutil.WithHint(fmt.Errorf("--proof %s: %v", file, err), "it has to be what holdfast ca log prove --output json has printed")
	}
	if err := in.SameLog(kept); err != nil {
		return in, e, err
	}
	p.Leaf = cert.Raw
	return in, p.Entry, in.Includes(p.Entry)
}

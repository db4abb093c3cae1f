package pkicmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/backupcmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

func newCAExport() *cobra.Command {
	var t authorityTarget
	var recipients []string
	var out string
	cmd := &cobra.Command{
		Use: "export CA --out FILE", Short: "Export an encrypted offline backup of a CA", Args: cobra.ExactArgs(1),
		Long: `Export an encrypted offline backup of a named CA. The export contains the CA's
key, certificate chain, policy, issued certificates and revocations. To import
the file into any cluster, use "holdfast ca import".

The member encrypts the export in the age format, like a backup. The export can
be decrypted with the cluster's backup recovery code (see
"holdfast backup recovery create") or by any --recipient. Anyone who can decrypt
the export has access to the CA's private key. The audit log records the
requester and the recipients.`,
		Example: "  holdfast ca export web --out web.age",
		RunE: func(cmd *cobra.Command, args []string) error {
			if out == "" || blobstore.IsURL(out) {
				return cmdutil.UsageError(errors.New("--out FILE must specify a new local file"))
			}
			if _, err := os.Lstat(out); err == nil {
				return fmt.Errorf("%s exists, and %w", out, cmdutil.ErrFileExists)
			}
			members, err := t.Client()
			if err != nil {
				return err
			}
			i, err := api.ShowCA.At(args[0]).Call(cmd.Context(), members, api.None{})
			if err != nil {
				return err
			}
			p := cmdutil.NewProgress(cmd.ErrOrStderr(), "written")
			file, err := backupcmd.WriteBackup(cmd.Context(), out, nil, func(ctx context.Context, begin func() (io.Writer, error)) error {
				return api.ExportCA.At(args[0]).Copy(ctx, members, api.ExportQuery{Recipients: recipients}, func() (io.Writer, error) {
					w, err := begin()
					return io.MultiWriter(w, p), err
				})
			})
			if p.End(); err != nil {
				return err
			}
			if anchors, err := certs.ParseCertificates([]byte(i.CA)); err == nil && len(anchors) > 1 {
				fmt.Fprintf(cmd.ErrOrStderr(), "note: %s is being rotated, and the export contains only the current signing key. Export the other key by the name shown in: holdfast ca list\n", i.Name)
			}
			return printExported(cmd.OutOrStdout(), t.output, i.Name, file.Path, recipients)
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "new file to write the export to")
	cmd.Flags().StringArrayVar(&recipients, "recipient", nil, "also encrypt the export for this age public key (age1…; repeatable)")
	t.flags(cmd)
	cmdutil.PrintableFile(cmd, "out")
	return cmd
}

func printExported(w io.Writer, output, name, file string, recipients []string) error {
	f, err := userfile.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := backupfile.ReadInfo(f)
	if err != nil {
		return err
	}
	signer := backupfile.SignerText(info.Signer)
	if output == "json" {
		return cmdutil.PrintJSON(w, map[string]any{"authority": name, "file": file, "time": info.Time, "code": info.Code, "recipients": append([]string{}, recipients...), "signer": signer})
	}
	fmt.Fprintf(w, "exported CA %s as of %s to %s\n", name, info.Time.Format(time.RFC3339), file)
	if info.Code != "" {
		fmt.Fprintf(w, "the cluster's backup recovery code %s decrypts it; store the code and the file separately\n", info.Code)
	}
	if len(recipients) > 0 {
		fmt.Fprintf(w, "recipients decrypt it with --identity FILE --signed-by=%s: keep a record of this signer\n", signer)
	}
	name, _, _ = strings.Cut(name, ".")
	fmt.Fprintf(w, "to verify it, run: holdfast ca import %s %s --dry-run\n", name, shell.Quote(file))
	return nil
}

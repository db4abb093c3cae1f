package pkicmd

import (
	"bytes"
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

func newCACRL() *cobra.Command {
	var t authorityTarget
	var out string
	var delta bool
	cmd := &cobra.Command{
		Use: "crl CA", Short: "Print or write the certificate revocation list (CRL) of a CA", Args: cobra.ExactArgs(1),
		Long: `Print the certificate revocation list (CRL) of a CA, or write the CRL to the
file specified by --out. The file is replaced atomically. If a revocation is
missing from the CRL, the CRL is reissued first. The public port also serves the
CRL in DER format at /v1/crl/CA.crl, without requiring a client certificate.

--output selects the format:

  pem   Use this format for nginx, haproxy and OpenSSL. These programs require a
        CRL for every CA in the chain. If the CA is under the cluster's root,
        the root's CRL is appended. During a rotation, the previous CA's CRL is
        appended too.
  der   Use this format for etcd, Java and Windows. The output is a single CRL.

Without --output, an existing file keeps its format, and a new file is written
as DER if its name ends in .crl or .der.`,
		Example: `  holdfast ca crl web --out web.crl
  holdfast ca crl web -o pem --out /etc/nginx/crl.pem`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if t.output == "json" && out != "" {
				return cmdutil.UsageError(errors.New("--out requires the format pem or der; json only describes the CRL"))
			}
			if !cmd.Flags().Changed("output") && out != "" {
				t.output = defaultCRLFormat(out)
			}
			kind := ""
			if delta {
				kind = pkitypes.DeltaSuffix
			}
			list, err := api.FreshCRL.At(args[0]+kind).Call(cmd.Context(), &t.Target, api.None{})
			if err != nil {
				return err
			}
			if bytes.Contains(existingContent(out), []byte("PRIVATE KEY-----")) {
				return fmt.Errorf("%s contains a private key; write the CRL to another file", out)
			}
			if delta && containsFullCRL(out) {
				return fmt.Errorf("%s contains a full CRL, and overwriting it would drop revocations; write the delta CRL to another file", out)
			}
			if t.output == "der" && !delta {
				if err := checkSingleCRL(cmd, &t.Target, args[0], out); err != nil {
					return err
				}
			}
			if t.output != "der" {
				i, err := api.ShowCA.At(args[0]).Call(cmd.Context(), &t.Target, api.None{})
				if err != nil {
					return err
				}
				if delta {
					i.CRL, i.Above = i.Delta, "" // roots have no delta CRLs
				}
				if t.output == "json" {
					return cmdutil.PrintJSON(cmd.OutOrStdout(), i.CRL)
				}
				list = pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: list})
				var previous pkitypes.Info // the previous CA may be under a previous services root
				if i.Former != "" && i.Mode == pkitypes.ModeInternal && !delta {
					if previous, err = api.ShowCA.At(i.Former).Call(cmd.Context(), &t.Target, api.None{}); err != nil {
						return err
					}
				}
				for _, name := range slices.Compact([]string{i.Former, i.Above, previous.Above}) {
					if name == "" {
						continue
					}
					more, err := api.FreshCRL.At(name+kind).Call(cmd.Context(), &t.Target, api.None{})
					if err != nil {
						return fmt.Errorf("cannot fetch the CRL of %s, which must accompany the CRL of %s: %w", name, i.Name, err)
					}
					list = append(list, pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: more})...)
				}
			}
			if out == "" {
				_, err := cmd.OutOrStdout().Write(list)
				return err
			}
			err = exportCRL(cmd.Context(), out, list)
			if failed, ok := errors.AsType[*fs.PathError](err); ok {
				return fmt.Errorf("--out %s: %w", out, failed.Err)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "file to write the CRL to")
	cmd.Flags().BoolVar(&delta, "delta", false, "print the delta CRL, which contains only recent revocations (see holdfast ca delta)")
	t.flags(cmd, "pem", "der", "json")
	cmdutil.PrintablePublicFile(cmd, "out")
	return cmd
}

// exportCRL writes list to file. A pipe blocks until it has a reader, or until ctx is canceled.
func exportCRL(ctx context.Context, file string, list []byte) error {
	if info, err := os.Stat(file); err != nil || info.Mode()&fs.ModeNamedPipe == 0 {
		return atomicfile.Export(file, list)
	}
	done := make(chan error, 1)
	go func() { done <- atomicfile.Export(file, list) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("waiting for a program to read the pipe %s: %w", file, ctx.Err())
	}
}

// checkSingleCRL returns an error if overwriting out would drop the revocations of the CA's
// previous key, because a DER file holds only one CRL. If out is missing or empty, checkSingleCRL
// prints a warning instead.
func checkSingleCRL(cmd *cobra.Command, t *cmdutil.Target, name, out string) error {
	i, err := api.ShowCA.At(name).Call(cmd.Context(), t, api.None{})
	if err != nil || i.Former == "" {
		return err
	}
	previous, err := api.ShowCA.At(i.Former).Call(cmd.Context(), t, api.None{})
	if err != nil || previous.CRL == nil || previous.CRL.Revoked == 0 {
		return err
	}
	problem := fmt.Sprintf("DER holds only one CRL, and the CRL of %[1]s omits the revocations (%[3]d) of its previous key, whose certificates are still accepted. "+
		"Use --output pem to get both CRLs, or use `holdfast ca crl %[2]s` until the rotation is finished", name, i.Former, previous.CRL.Revoked)
	if len(existingContent(out)) > 0 {
		return fmt.Errorf("%s was not changed. %s", out, problem)
	}
	_, err = fmt.Fprintln(cmd.ErrOrStderr(), "warning:", problem)
	return err
}

// containsFullCRL reports whether the first CRL in file is a full CRL rather than a delta CRL.
func containsFullCRL(file string) bool {
	blocks, err := pemfile.Find(existingContent(file), pemfile.RevocationList, pemfile.Known)
	if err != nil {
		return false
	}
	list, err := x509.ParseRevocationList(blocks[0].Bytes)
	return err == nil && !slices.ContainsFunc(list.Extensions, func(e pkix.Extension) bool { return e.Id.String() == "2.5.29.27" })
}

// existingContent returns the content of a file that is about to be replaced. It returns nil for a
// pipe, a device or an unreadable file.
func existingContent(file string) []byte {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	data, _ := userfile.ReadFile(file, userfile.MaxData)
	return data
}

// defaultCRLFormat returns the default CRL format for file. An existing file keeps its format,
// because other programs depend on that format.
func defaultCRLFormat(file string) string {
	switch content := existingContent(file); {
	case bytes.Contains(content, []byte("-----BEGIN")):
		return "pem"
	case bytes.HasPrefix(content, []byte{0x30}):
		return "der"
	}
	if ext := strings.ToLower(filepath.Ext(file)); ext == ".crl" || ext == ".der" {
		return "der"
	}
	return "pem"
}

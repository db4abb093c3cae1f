package pkicmd

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

func newCACRL() *cobra.Command {
	var t authorityTarget
	var out string
	var delta bool
	cmd := &cobra.Command{
		Use: "crl NAME", Short: "Print or write an authority's revocation list", Args: cobra.ExactArgs(1),
		Long: `Print an authority's revocation list, or write it to --out, replacing the file atomically. The list is renewed first if a
revocation is missing in it. The public port serves it too, without a client certificate, as DER: /v1/crl/NAME.crl.

  pem   nginx, haproxy, OpenSSL. If the cluster's root is above the authority, the root's list follows, because these programs
        need a list of every CA in the chain. While the authority is replaced, so does that of the former one
  der   etcd, Java, Windows: one list

Without --output a new file is DER if its name ends in .crl or .der; an existing file keeps its format.`,
		Example: `  holdfast ca crl web --out web.crl
  holdfast ca crl web -o pem --out /etc/nginx/crl.pem`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if t.output == "json" && out != "" {
				return cmdutil.UsageError(errors.New("--out takes pem or der; json describes the list"))
			}
			if !cmd.Flags().Changed("output") && out != "" {
				t.output = listForm(out)
			}
			kind := ""
			if delta {
				kind = pkitypes.DeltaSuffix
			}
			var list []byte // read first, because this renews the list
			if err := cmdutil.Call(cmd.Context(), &t.Target, cmdutil.AuthorityPath(args[0]+kind, "/crl"), nil, &list); err != nil {
				return err
			}
			if delta && holdsFullList(out) {
				return fmt.Errorf("%s has a full list, and whoever reads it would lose its revocations: write the delta list to another file", out)
			}
			if t.output == "der" && !delta {
				if err := checkOneList(cmd, &t.Target, args[0], out); err != nil {
					return err
				}
			}
			if t.output != "der" {
				var i pkitypes.Info
				if err := cmdutil.Call(cmd.Context(), &t.Target, cmdutil.AuthorityPath(args[0], ""), nil, &i); err != nil {
					return err
				}
				if delta {
					i.CRL, i.Above = i.Delta, "" // roots have full lists only
				}
				if t.output == "json" {
					return cmdutil.PrintJSON(cmd.OutOrStdout(), i.CRL)
				}
				list = pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: list})
				var former pkitypes.Info // it may be below a former services root
				if i.Former != "" && i.Mode == pkitypes.ModeInternal && !delta {
					if err := cmdutil.Call(cmd.Context(), &t.Target, cmdutil.AuthorityPath(i.Former, ""), nil, &former); err != nil {
						return err
					}
				}
				for _, name := range slices.Compact([]string{i.Former, i.Above, former.Above}) {
					if name == "" {
						continue
					}
					var more []byte
					if err := cmdutil.Call(cmd.Context(), &t.Target, cmdutil.AuthorityPath(name+kind, "/crl"), nil, &more); err != nil {
						return fmt.Errorf("the list of %s, which belongs to that of %s: %w", name, i.Name, err)
					}
					list = append(list, pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: more})...)
				}
			}
			if out == "" {
				_, err := cmd.OutOrStdout().Write(list)
				return err
			}
			return replaceFile(out, list)
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "file for the list")
	cmd.Flags().BoolVar(&delta, "delta", false, "the delta list, which has only the latest revocations (see holdfast ca delta)")
	t.flags(cmd, "pem", "der", "json")
	return cmd
}

// checkOneList keeps the file out from losing the revocations of a former key, for which DER has no room. Without a file it only warns.
func checkOneList(cmd *cobra.Command, t *cmdutil.Target, name, out string) error {
	var i, former pkitypes.Info
	if err := cmdutil.Call(cmd.Context(), t, cmdutil.AuthorityPath(name, ""), nil, &i); err != nil || i.Former == "" {
		return err
	}
	if err := cmdutil.Call(cmd.Context(), t, cmdutil.AuthorityPath(i.Former, ""), nil, &former); err != nil || former.CRL == nil || former.CRL.Revoked == 0 {
		return err
	}
	problem := fmt.Sprintf("DER holds one list, and that of %[1]s lacks what its former key has revoked (%[3]d), whose certificates are still accepted. "+
		"Use --output pem for both lists, or go by `holdfast ca crl %[2]s` until the replacement is finished", name, i.Former, former.CRL.Revoked)
	if len(contentOf(out)) > 0 {
		return fmt.Errorf("%s is left as it is. %s", out, problem)
	}
	_, err := fmt.Fprintln(cmd.ErrOrStderr(), "warning:", problem)
	return err
}

// holdsFullList reports whether a file begins with a revocation list that is no delta list.
func holdsFullList(file string) bool {
	blocks, err := pemfile.Find(contentOf(file), pemfile.RevocationList, pemfile.Known)
	if err != nil {
		return false
	}
	list, err := x509.ParseRevocationList(blocks[0].Bytes)
	return err == nil && !slices.ContainsFunc(list.Extensions, func(e pkix.Extension) bool { return e.Id.String() == "2.5.29.27" })
}

// contentOf returns what a file has that is about to be replaced; nothing for a pipe or device, or if it cannot be read.
func contentOf(file string) []byte {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	data, _ := userfile.ReadFile(file, userfile.MaxData)
	return data
}

// listForm returns the default format for a file. An existing file keeps its format, because programs read it.
func listForm(file string) string {
	switch there := contentOf(file); {
	case bytes.Contains(there, []byte("-----BEGIN")):
		return "pem"
	case bytes.HasPrefix(there, []byte{0x30}):
		return "der"
	}
	if ext := strings.ToLower(filepath.Ext(file)); ext == ".crl" || ext == ".der" {
		return "der"
	}
	return "pem"
}

// replaceFile replaces a file atomically, so that a server never reads half a list. It follows a symbolic link and replaces its target; it
// writes directly to a device or a pipe, such as /dev/stdout.
func replaceFile(file string, data []byte) error {
	if info, err := os.Stat(file); err == nil && !info.Mode().IsRegular() {
		f, err := os.OpenFile(file, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = f.Write(data)
		return errors.Join(err, f.Close())
	}
	if real, err := filepath.EvalSymlinks(file); err == nil {
		file = real
	}
	tmp, err := os.CreateTemp(filepath.Dir(file), "."+filepath.Base(file)+"-")
	if err != nil {
		return fmt.Errorf("--out %s: %w", file, errors.Unwrap(err))
	}
	_, err = tmp.Write(data)
	err = errors.Join(err, tmp.Chmod(0o644), tmp.Sync(), tmp.Close())
	if err == nil {
		err = os.Rename(tmp.Name(), file)
	}
	if err != nil {
		return errors.Join(err, os.Remove(tmp.Name()))
	}
	return nil
}

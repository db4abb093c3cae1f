package pkicmd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/certagent"
)

// readPassword returns the first line of file, or reads a password from the terminal. The prompts
// are shown in order, and all answers must match.
func readPassword(cmd *cobra.Command, file string, prompts ...string) (string, error) {
	switch {
	case file != "" && (file != "-" || !term.IsTerminal(int(os.Stdin.Fd()))):
		text, err := cmdutil.ReadText(cmd.InOrStdin(), file, userfile.MaxSecret)
		if err != nil {
			return "", err
		}
		return certagent.Password(text)
	case !term.IsTerminal(int(os.Stdin.Fd())):
		return "", errors.New("a password is required, but no terminal is available; use --password-file FILE")
	}
	word := ""
	for i, prompt := range prompts {
		text, err := cmdutil.AskSecret(cmd.Context(), os.Stdin, cmd.ErrOrStderr(), prompt)
		if err != nil {
			return "", err
		}
		if i > 0 && string(text) != word {
			return "", errors.New("the passwords do not match")
		}
		word = string(text)
	}
	return word, nil
}

func newCAPKCS12() *cobra.Command {
	var p certagent.PKCS12
	var key, caFile, passwordFile, output string
	var replace bool
	cmd := &cobra.Command{
		Use: "pkcs12 DIR|CERT --out FILE", Short: "Write a certificate and its key as a PKCS #12 file", Args: cobra.ExactArgs(1),
		Long: `Write an issued certificate with its key and chain as a PKCS #12 file (.p12,
.pfx) for Java, Windows and browsers. The command can also write the trusted CAs
as a Java trust store. The command does not contact the cluster.

DIR is a directory written by "holdfast cert issue --out DIR". Alternatively,
specify a certificate file and pass the private key with --key.

After "holdfast cert renew", run this command again with --replace. The
certificate agent can renew the certificate and update the PKCS #12 file
automatically.`,
		Example: `  holdfast ca pkcs12 db --out db.p12 --truststore trust.p12

  # Renew the certificate and rewrite both files automatically.
  holdfast cert agent db --copy pkcs12=db.p12 --copy truststore=trust.p12 \
      --password-file password`,
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := storeAt(args[0], key, "")
			if err != nil {
				return err
			}
			if caFile != "" {
				s.CA = caFile
			}
			if p.TrustStore != "" && s.CA == "" || p.TrustStore == "" && caFile != "" {
				return cmdutil.UsageError(errors.New("--truststore FILE requires ca.pem in DIR or --ca FILE, and --ca requires --truststore"))
			}
			files := slices.DeleteFunc([]string{p.KeyStore, p.TrustStore}, func(name string) bool { return name == "" })
			exists := checkPKCS12Files(files, []string{s.Cert, s.Key, s.CA, s.Origin, passwordFile}, replace)
			if exists != nil && (!errors.Is(exists, errExists) || passwordFile == "" || cmdutil.CheckWritten("", files...) != nil) {
				return exists
			}
			if p.Password, err = readPassword(cmd, passwordFile, "new password", "repeat the password"); err != nil {
				return err
			}
			if exists != nil {
				if !p.Written(s) {
					return exists
				}
				return cmdutil.PrintResult(cmd, map[string][]string{"files": files}, "the files are up to date; nothing was changed\n")
			}
			if err = p.Write(s); errors.Is(err, hostcert.ErrNoKey) && s.Key == s.Cert {
				return cmdutil.WithHint(err, "if the key is in a separate file, specify it with --key FILE")
			} else if err != nil {
				return err
			}
			if strings.ContainsFunc(p.Password, func(r rune) bool { return r < ' ' || r > '~' }) {
				fmt.Fprintln(cmd.ErrOrStderr(), "note: the password is not printable ASCII; Java 17 cannot open these files and reports an incorrect password")
			}
			if output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), map[string][]string{"files": files})
			}
			for _, name := range files {
				fmt.Fprintln(cmd.OutOrStdout(), "wrote "+name)
			}
			fmt.Fprintln(cmd.OutOrStdout(), "after a renewal, run this again with --replace, or automate it with: holdfast cert agent DIR --copy pkcs12=FILE --password-file FILE")
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVar(&p.KeyStore, "out", "", "output file for the private key and certificate chain")
	f.StringVar(&p.TrustStore, "truststore", "", "file to write the trusted CA certificates to")
	f.StringVar(&key, "key", "", "path to the private key file, if the key is not in the certificate file")
	f.StringVar(&caFile, "ca", "", "file containing the CA certificates to include in the trust store (default: ca.pem in DIR)")
	f.StringVar(&passwordFile, "password-file", "", "read the password from the first line of this file, or - for standard input (default: prompt)")
	f.BoolVar(&p.Legacy, "legacy", false, "use 3DES and SHA-1, for programs that do not support AES in PKCS #12")
	f.BoolVar(&replace, "replace", false, "overwrite existing files")
	cmdutil.AddOutputFlag(cmd, &output)
	cmdutil.PrintableFile(cmd, "out")
	cmdutil.PrintablePublicFile(cmd, "truststore")
	return cmd
}

var errExists = errors.New("exists")

// checkPKCS12Files returns an error if writing files would overwrite an input file, or any existing
// file unless replace is true.
func checkPKCS12Files(files, inputs []string, replace bool) error {
	if len(files) == 0 || len(files) == 2 && filepath.Clean(files[0]) == filepath.Clean(files[1]) {
		return cmdutil.UsageError(errors.New("specify --out FILE, --truststore FILE, or both with different files"))
	}
	for _, name := range files {
		existing, err := os.Stat(name)
		if err != nil {
			if err := atomicfile.CheckDir(filepath.Dir(name)); err != nil {
				return err
			}
			continue
		}
		for _, input := range inputs {
			if info, err := os.Stat(input); err == nil && os.SameFile(info, existing) {
				return fmt.Errorf("%s is also an input file; choose another name", name)
			}
		}
		if !replace {
			return cmdutil.WithHint(fmt.Errorf("%s %w", name, errExists), "use --replace to overwrite it, including all of its entries")
		}
	}
	return nil
}

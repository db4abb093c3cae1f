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

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/certagent"
)

// password returns the first line of file, or asks on the terminal: with each prompt, and the answers have to be the same.
func password(cmd *cobra.Command, file string, prompts ...string) (string, error) {
	switch {
	case file != "" && (file != "-" || !term.IsTerminal(int(os.Stdin.Fd()))):
		text, err := cmdutil.ReadText(cmd.InOrStdin(), file, userfile.MaxSecret)
		if err != nil {
			return "", err
		}
		return certagent.Password(text)
	case !term.IsTerminal(int(os.Stdin.Fd())):
		return "", errors.New("a password is needed, and there is no terminal to ask on: give --password-file FILE")
	}
	word := ""
	for i, prompt := range prompts {
		text, err := cmdutil.AskSecret(cmd.Context(), os.Stdin, cmd.ErrOrStderr(), prompt)
		if err != nil {
			return "", err
		}
		if i > 0 && string(text) != word {
			return "", errors.New("the passwords differ")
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
		Use: "pkcs12 DIR|CERT --out FILE", Short: "Write an issued certificate and its key as PKCS #12, for Java, Windows and browsers", Args: cobra.ExactArgs(1),
		Long: `Write an issued certificate with its key and chain as PKCS #12 (.p12, .pfx), and what is trusted as a trust store for Java. DIR is what
"holdfast ca issue --out DIR" has written; for a certificate from elsewhere name its file, and the key with --key. No cluster is asked.

After "holdfast ca renew" run it again, with --replace. The agent does both by itself.`,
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
				return cmdutil.UsageError(errors.New("--truststore FILE is made of ca.pem in DIR, or of --ca FILE"))
			}
			files := slices.DeleteFunc([]string{p.KeyStore, p.TrustStore}, func(name string) bool { return name == "" })
			if err := checkPKCS12Files(files, []string{s.Cert, s.Key, s.CA, s.Origin, passwordFile}, replace); err != nil {
				return err
			}
			if p.Password, err = password(cmd, passwordFile, "new password", "once more"); err != nil {
				return err
			}
			if err = s.WritePKCS12(p); errors.Is(err, certagent.ErrNoKey) && s.Key == s.Cert {
				return cmdutil.WithHint(err, "the key is in another file: name it with --key FILE")
			} else if err != nil {
				return err
			}
			if strings.ContainsFunc(p.Password, func(r rune) bool { return r < ' ' || r > '~' }) {
				fmt.Fprintln(cmd.ErrOrStderr(), "note: the password is not printable ASCII: Java 17 does not open these files, and calls the password incorrect")
			}
			if output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), map[string][]string{"files": files})
			}
			for _, name := range files {
				fmt.Fprintln(cmd.OutOrStdout(), "wrote "+name)
			}
			fmt.Fprintln(cmd.OutOrStdout(), "after a renewal run this again with --replace, or have it done: holdfast cert agent DIR --copy pkcs12=FILE --password-file FILE")
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVar(&p.KeyStore, "out", "", "file for the key and its certificates")
	f.StringVar(&p.TrustStore, "truststore", "", "file for what is trusted")
	f.StringVar(&key, "key", "", "file with the key, if CERT is a file that does not have it")
	f.StringVar(&caFile, "ca", "", "file with the certificates for --truststore (default: ca.pem in DIR)")
	f.StringVar(&passwordFile, "password-file", "", "file whose first line is the password; - is standard input (default: a prompt)")
	f.BoolVar(&p.Legacy, "legacy", false, "use 3DES and SHA-1, for programs that do not read AES in PKCS #12")
	f.BoolVar(&replace, "replace", false, "replace files that exist")
	cmdutil.AddOutputFlag(cmd, &output)
	return cmd
}

// checkPKCS12Files returns an error if writing files would destroy something.
func checkPKCS12Files(files, inputs []string, replace bool) error {
	if len(files) == 0 || len(files) == 2 && filepath.Clean(files[0]) == filepath.Clean(files[1]) {
		return cmdutil.UsageError(errors.New("give --out FILE, --truststore FILE, or both with a file each"))
	}
	for _, name := range files {
		there, err := os.Stat(name)
		if err != nil {
			if err := cmdutil.CheckWritableDir(filepath.Dir(name)); err != nil {
				return err
			}
			continue
		}
		for _, input := range inputs {
			if info, err := os.Stat(input); err == nil && os.SameFile(info, there) {
				return fmt.Errorf("%s is one of the files that are read: choose another name", name)
			}
		}
		if !replace {
			return cmdutil.WithHint(fmt.Errorf("%s exists", name), "--replace replaces it, with all entries that it has")
		}
	}
	return nil
}

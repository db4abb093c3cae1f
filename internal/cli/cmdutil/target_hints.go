package cmdutil

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/base/shell"
)

// reviseHint returns the error to print for err. It improves the hints of connection errors with
// what the command knows about its flags. The result does not wrap err, whose hint would prevail.
func reviseHint(cmd *cobra.Command, err error) error {
	text := err.Error()
	if strings.Contains(text, "--user: ") && strings.Contains(text, "invalid user ID or password") {
		return WithHint(errors.New(text), "check the name and the password: use --user NAME:PASSWORD, or --user NAME with the password in ETCDCTL_PASSWORD")
	}
	if hint := HintOf(err); hint != "" && errors.As(err, new(x509.UnknownAuthorityError)) {
		if dir := renewableDirectory(cmd); dir != "" {
			return WithHint(errors.New(text), fmt.Sprintf("%s. Otherwise, %s", RenewalHint(dir), hint))
		}
	}
	return err
}

// RenewalHint returns the advice for a directory whose files may predate a CA rotation.
func RenewalHint(dir string) string {
	return "if the cluster's CA has been rotated, run `holdfast cert renew " + shell.Quote(dir) + "`"
}

// renewableDirectory returns the directory of the CA file that cmd was given, if `holdfast cert
// renew` can update that directory. Otherwise, it returns "".
func renewableDirectory(cmd *cobra.Command) string {
	ca, name := cmd.Flags().Lookup("cacert"), cmd.Flags().Lookup("context")
	if ca == nil || name == nil {
		return ""
	}
	file := (&Target{Context: name.Value.String(), CAFile: ca.Value.String()}).WithEnvironment().CAFile
	if filepath.Base(file) != hostcert.CAFile {
		return ""
	}
	dir := filepath.Dir(file)
	if _, err := os.Stat(filepath.Join(dir, hostcert.OriginFile)); err != nil {
		return ""
	}
	return dir
}

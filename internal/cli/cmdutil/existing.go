package cmdutil

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
)

// NotKept adds to exists, which is an ErrFileExists, why the file cannot serve as the command's
// result.
func NotKept(exists, why error) error {
	text := why.Error()
	if hint := fault.From(why).Hint; errors.Is(why, pkitypes.ErrNotExisting) {
		text = hint
	} else if hint != "" {
		text += ": " + hint
	}
	return WithHint(exists, text)
}

// CheckIssued returns an error unless the CA has issued leaf, and leaf has neither expired nor been
// revoked.
func CheckIssued(ctx context.Context, t *Target, authority string, leaf *x509.Certificate) error {
	d, err := api.ShowCertificate.At(authority, leaf.SerialNumber.Text(16)).Call(ctx, t, api.None{})
	if err != nil {
		return err
	}
	ca, err := api.ShowCA.At(authority).Call(ctx, t, api.None{})
	switch {
	case err != nil:
		return err
	case d.PEM != string(certs.EncodeCertificates(leaf)) || d.Authority != ca.Name && d.Authority != ca.Former:
		return fmt.Errorf("the existing certificate was not issued by a current key of the CA %s", authority)
	case ca.Ended != nil:
		return pkitypes.ErrDisabled
	case d.RevokedAt != nil:
		return errors.New("the existing certificate is revoked")
	case Now().After(leaf.NotAfter):
		return errors.New("the existing certificate has expired")
	}
	return nil
}

// CheckWritten returns an error if one of the named files in dir is missing or empty, as it is after
// an interrupted command.
func CheckWritten(dir string, names ...string) error {
	for _, name := range names {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Size() == 0 {
			return fmt.Errorf("%s is missing or empty", filepath.Join(dir, name))
		}
	}
	return nil
}

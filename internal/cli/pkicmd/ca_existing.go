package pkicmd

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// This file lets a repeated set-up command succeed if its result is already in place.

// holds reports whether the regular file name contains exactly text.
func holds(name, text string) bool {
	if info, err := os.Stat(name); err != nil || text == "" || info.Size() != int64(len(text)) {
		return false
	}
	data, err := userfile.ReadFile(name, pemfile.MaxSize)
	return err == nil && string(data) == text
}

// createRootsFile creates the file of --root-out, unless it already holds the current roots.
func createRootsFile(ctx context.Context, t *cmdutil.Target, name string) (*cmdutil.PendingFiles, error) {
	file, exists := cmdutil.CreateFile(name, 0o644)
	if !errors.Is(exists, cmdutil.ErrFileExists) {
		return file, exists
	}
	root, err := api.ShowCA.At("root").Call(ctx, t, api.None{})
	if err != nil || !holds(name, root.Public) {
		return nil, cmdutil.NotKept(exists, cmp.Or(err, errors.New("the file differs from the cluster's current roots")))
	}
	return &cmdutil.PendingFiles{}, nil
}

// ensureCA creates a CA and writes its CSR to csrOut, unless both are already in place.
func ensureCA(ctx context.Context, t *cmdutil.Target, b admintypes.CreateBody, csrOut string) (i pkitypes.Info, existed bool, err error) {
	request, err := cmdutil.CreateFile(csrOut, 0o644)
	if b.Existing = errors.Is(err, cmdutil.ErrFileExists); b.Existing {
		i, why := api.CreateCA.Call(ctx, t, b)
		if why != nil || !holds(csrOut, i.CSR) {
			return i, false, cmdutil.NotKept(err, cmp.Or(why, errors.New("the file differs from the CSR of the existing CA")))
		}
		return i, true, nil
	}
	if err != nil {
		return i, false, err
	}
	defer request.Discard()
	if i, err = api.CreateCA.Call(ctx, t, b); errors.Is(err, pkitypes.ErrAuthorityExists) {
		b.Existing = true
		i, err = confirm(ctx, t, api.CreateCA, b, err)
	}
	if err != nil {
		return i, false, err
	}
	if err := request.Write([]byte(i.CSR)); err != nil {
		return i, false, cmdutil.WithHint(err, "the CA was created; to print its CSR, run: holdfast ca show "+i.Name+" --output csr")
	}
	return i, b.Existing, nil
}

// confirm sends a request whose field Existing is set, after it has failed with conflict without
// that field. The conflict stands if the member's release does not know the field.
func confirm[Req, Resp any](ctx context.Context, t *cmdutil.Target, route api.Route[Req, Resp], b Req, conflict error) (Resp, error) {
	answer, err := route.Call(ctx, t, b)
	if errors.Is(err, pkitypes.ErrBadRequest) {
		err = conflict
	}
	return answer, err
}

// initialACME enables ACME for a new CA. It leaves the settings of an existing CA alone, because an
// admin may have restricted them.
func initialACME(ctx context.Context, t *cmdutil.Target, name string, existed bool, roots *cmdutil.PendingFiles) (served pkitypes.ACMEAnswer, err error) {
	if !existed {
		served, err = api.SetACME.At(name).Call(ctx, t, admintypes.ACMEBody{On: true})
	} else if served, err = api.ShowACME.At(name).Call(ctx, t, api.None{}); err == nil && !served.On {
		err = pkitypes.ErrAuthorityExists.WithHint("ACME is off for the existing CA; to enable it, run: holdfast ca acme %s --on", name)
	}
	if err == nil {
		err = writeRoots(roots, &served)
	}
	if err != nil && !existed {
		err = fmt.Errorf("the CA was created, but you must run `holdfast ca acme %s --on` to finish the ACME setup: %w", name, err)
	}
	return served, err
}

// confirmIssued returns the certificate in dir, if dir holds everything that `cert issue` would write.
func (o *issueFlags) confirmIssued(cmd *cobra.Command, authority, kind, dir string) (*admintypes.SignAnswer, error) {
	if err := cmdutil.CheckWritten(dir, hostcert.KeyFile, hostcert.CertFile, hostcert.CAFile); err != nil {
		return nil, err
	}
	store := hostcert.In(dir)
	leaf, key, err := store.Pair()
	if err != nil {
		return nil, err
	}
	if cmp.Or(certs.KindOf(key.Public()), "ed25519") != kind {
		return nil, errors.New("the existing certificate has a different key type")
	}
	answer, err := o.request(cmd, authority, key, admintypes.SignBody{Existing: string(certs.EncodeCertificates(leaf))})
	if err != nil {
		return nil, err
	}
	if err := checkChain(store.Cert, answer); err != nil {
		return nil, err
	}
	anchors, err := readCertificates("the file", store.CA)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(anchors, func(c *x509.Certificate) bool {
		return strings.HasPrefix(answer.CA, string(certs.EncodeCertificates(c))) // the current anchor is first
	}) {
		return nil, fmt.Errorf("%s lacks the trust anchor of the CA %s", store.CA, authority)
	}
	if answer.Renew != nil {
		_, err = hostcert.ReadOrigin(store.Origin)
	}
	return answer, err
}

// confirmSigned returns the certificate in file, if it is what `ca sign` would write.
func (o *issueFlags) confirmSigned(cmd *cobra.Command, authority string, csr []byte, file string) (*admintypes.SignAnswer, error) {
	if err := cmdutil.CheckWritten("", file); err != nil {
		return nil, err
	}
	chain, err := readCertificates("--out", file)
	if err != nil {
		return nil, err
	}
	answer, err := o.sign(cmd, authority, csr, admintypes.SignBody{Subject: o.subject, Hosts: o.hosts, Existing: string(certs.EncodeCertificates(chain[0]))})
	if err != nil {
		return nil, err
	}
	return answer, checkChain(file, answer)
}

// checkChain returns an error if file lacks issuers that belong after the certificate a.
func checkChain(file string, a *admintypes.SignAnswer) error {
	chain, err := readCertificates("the file", file)
	if err == nil && len(chain) < strings.Count(a.Certificate, "BEGIN CERTIFICATE") {
		err = fmt.Errorf("%s lacks the certificate of its issuer", file)
	}
	return err
}

// reportKept reports that where already holds the certificate a.
func (o *issueFlags) reportKept(cmd *cobra.Command, a *admintypes.SignAnswer, where string) error {
	if o.output == "json" {
		return cmdutil.PrintJSON(cmd.OutOrStdout(), a)
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s already holds this certificate, serial %s, until %s; nothing was changed\n", where, a.Serial, a.NotAfter.UTC().Format(time.DateOnly))
	return err
}

package securitycmd

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

// Names of the files in an identity directory. The certificate and its key are stored in a single
// file, so that a renewal is atomic.
const (
	identityFile  = "identity.pem"
	caFile        = "ca.pem"
	endpointsFile = "endpoints"
)

// kmsIdentity manages the identity directory of a KMS plugin. It implements hostcert.ClientPort.
type kmsIdentity struct {
	*adminclient.KeyClient
	dir     string
	fixed   bool     // the members were set with --endpoints
	cluster string   // cluster that the endpoints belong to; empty if unknown
	stored  []string // the content of endpointsFile
}

// agent returns the agent that renews the certificate and keeps the root certificates and endpoints
// up to date.
func (k *kmsIdentity) agent(log *slog.Logger) *hostcert.Renewer {
	certAndKey := filepath.Join(k.dir, identityFile)
	store := hostcert.Store{Cert: certAndKey, Key: certAndKey, CA: filepath.Join(k.dir, caFile), Origin: filepath.Join(k.dir, hostcert.OriginFile)}
	if o, err := hostcert.ReadOrigin(store.Origin); err == nil {
		k.cluster = o.Cluster
	}
	return hostcert.NewOwn(store, "kms", k, cmdutil.HostEnv(), log)
}

// Learned implements hostcert.ClientPort.
func (k *kmsIdentity) Learned(t *pkitypes.Trust) error {
	if k.fixed || len(t.Endpoints) == 0 {
		return nil
	}
	endpoints := k.Follow(t.Endpoints, k.cluster == t.Cluster || k.cluster == "" && len(t.Ancestors) == 0)
	if k.cluster = t.Cluster; slices.Equal(endpoints, k.stored) {
		return nil
	}
	err := atomicfile.Write(filepath.Join(k.dir, endpointsFile), endpointsText(endpoints), 0o600)
	if err == nil {
		k.stored = endpoints
	}
	return err
}

func endpointsText(endpoints []string) []byte { return []byte(strings.Join(endpoints, "\n") + "\n") }

// newKeyAndCSR creates a private key and a CSR for it.
func newKeyAndCSR(name string) (key, csr []byte, err error) {
	signer, err := certs.GenerateKey(rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	if key, err = certs.EncodeKey(signer); err != nil {
		return nil, nil, err
	}
	csr, err = x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: name}}, signer)
	return key, csr, err
}

// writeIdentity writes the files of a new identity.
func writeIdentity(dir string, key []byte, answer pkitypes.EnrolResponse) error {
	chain, roots, err := answer.PEM()
	if err != nil {
		return err
	}
	files := map[string][]byte{identityFile: append(chain, key...), caFile: roots, endpointsFile: endpointsText(answer.Endpoints)}
	if answer.Renew != nil {
		if files[hostcert.OriginFile], err = answer.Renew.Text(); err != nil {
			return err
		}
	}
	for name, data := range files {
		if err := atomicfile.Write(filepath.Join(dir, name), data, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// checkIdentity returns an error unless dir holds a valid identity with the given name.
func checkIdentity(ctx context.Context, t *cmdutil.Target, name, dir string) error {
	if err := cmdutil.CheckWritten(dir, identityFile, caFile, endpointsFile); err != nil {
		return err
	}
	certAndKey := filepath.Join(dir, identityFile)
	leaf, _, err := hostcert.Store{Cert: certAndKey, Key: certAndKey}.Pair()
	if err != nil {
		return err
	}
	if leaf.Subject.CommonName != name {
		return fmt.Errorf("the existing certificate is for %q", leaf.Subject.CommonName)
	}
	return cmdutil.CheckIssued(ctx, t, "kms", leaf)
}

package hostcert

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
)

// Workload describes a client certificate that is obtained and renewed with an OIDC token.
type Workload struct {
	TokenFile string // read for each request, because the platform replaces the token
	Origin    string // file that locates the cluster until there is a certificate; never written
	Name      string // the common name
}

// load reads the certificate. A workload that has no certificate obtains one.
func (k *Renewer) load(ctx context.Context) (*KeyPair, error) {
	h, err := k.store.loadDated()
	w := k.o.Workload
	if w != nil && err == nil && h.Leaf().Subject.CommonName != w.Name {
		return nil, fmt.Errorf("%s belongs to %q, not to %q; use another directory", k.store.Cert, h.Leaf().Subject.CommonName, w.Name)
	}
	if w == nil || !errors.Is(err, fs.ErrNotExist) {
		return h, err
	}
	if _, other := os.Lstat(k.store.Key); other == nil {
		return nil, fmt.Errorf("%s exists without a certificate; delete the key, or use another directory", k.store.Key)
	}
	origin, err := ReadOrigin(w.Origin)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Dir(k.store.Cert), 0o700); err != nil {
		return nil, err
	}
	if err := writeOrigin(k.store.Origin, origin); err != nil {
		return nil, err
	}
	h = new(KeyPair)
	if h.Key, err = certs.GenerateKey(k.env.Rand); err != nil {
		return nil, err
	}
	if h.KeyText, err = certs.EncodeKey(h.Key); err != nil {
		return nil, err
	}
	answer, err := k.renew(ctx, h)
	if err != nil {
		return nil, err
	}
	k.log.Info("obtained", "subject", answer.Subject, "serial", answer.Serial, "until", answer.NotAfter)
	return k.store.loadDated()
}

// requestWithToken installs a certificate that the workload's current token authorizes.
func (k *Renewer) requestWithToken(ctx context.Context, h *KeyPair, newKey bool) (*admintypes.SignAnswer, error) {
	w := k.o.Workload
	text, err := userfile.ReadConfig(w.TokenFile)
	if err != nil {
		return nil, err
	}
	token := strings.TrimSpace(string(text))
	if _, _, err := idtoken.Peek(token); err != nil { // never send another secret by mistake
		return nil, fmt.Errorf("%s: %w", w.TokenFile, err)
	}
	origin, err := k.tracker.Origin()
	if err != nil {
		return nil, err
	}
	keyText, csr, err := k.store.request(k.env, h, newKey)
	if err != nil {
		return nil, err
	}
	answer, err := adminclient.RequestAsWorkload(ctx, k.env, origin, admintypes.RequestBody{OIDCToken: token, Authority: origin.Authority, SignBody: admintypes.SignBody{
		Profile: "client", Subject: certs.DN{{Name: "commonName", Value: w.Name}}.String(),
		CSR: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr})),
	}})
	if errors.Is(err, pkitypes.ErrKeyCompromised) && !newKey {
		return k.requestWithToken(ctx, h, true)
	}
	if err != nil {
		return nil, err
	}
	return answer, k.store.accept(k.tracker, origin, answer, keyText)
}

package backupfile

import (
	"context"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
)

// PublicKey is the public half of a recovery code that was created before its cluster. The code
// accepts only one signing key, which is derived from the join secret. The public key alone
// therefore neither decrypts nor forges a backup.
type PublicKey struct {
	Recovery
	signer ed25519.PublicKey
}

const publicKeyContext = "holdfast.dev/backup-public-key@v1\x00"

var (
	errPublicKey = fault.New(fault.Invalid, "cluster.backup.public-key is incomplete or was modified").
			WithHint("copy the whole value again from the file that `holdfast init` wrote")
	// ErrOtherSecret means that a public key and a join secret were not created together.
	ErrOtherSecret = fault.New(fault.Conflict, "cluster.backup.public-key was created with another join secret").
			WithHint("a new cluster needs both from the same run of `holdfast init`. If the join secret was rotated, run that command with a new directory, and use its files and its recovery code")
)

// NewPublicKey returns the text of a new PublicKey for a recovery code.
func NewPublicKey(ctx context.Context, code seal.KEK, secret certs.JoinSecret) (string, error) {
	signer, err := deriveSigner(code.ID(), secret)
	if err != nil {
		return "", err
	}
	public, _ := signer.Public().(ed25519.PublicKey)
	var r Recovery
	if err := r.Generate(ctx, public, code); err != nil {
		return "", err
	}
	encode := base64.RawURLEncoding.EncodeToString
	text := strings.Join([]string{r.Code, r.Recipient, encode(r.Wrapped), SignerText(public)}, ".")
	return text + "." + encode(ed25519.Sign(signer, []byte(publicKeyContext+text))), nil
}

// ParsePublicKey parses the result of NewPublicKey, and ignores white space. It checks the
// signature, because otherwise only a restore would detect a change of the wrapped keys.
func ParsePublicKey(text string) (*PublicKey, error) {
	parts := strings.Split(strings.Join(strings.Fields(text), ""), ".")
	if len(parts) != 5 {
		return nil, errPublicKey
	}
	decode := base64.RawURLEncoding.Strict().DecodeString
	wrapped, err1 := decode(parts[2])
	signer, err2 := ParseSigner(parts[3])
	signature, err3 := decode(parts[4])
	if errors.Join(err1, err2, err3) != nil || !ed25519.Verify(signer, []byte(publicKeyContext+strings.Join(parts[:4], ".")), signature) {
		return nil, errPublicKey
	}
	return &PublicKey{Recovery{Code: parts[0], Recipient: parts[1], Wrapped: wrapped}, signer}, nil
}

// Signer returns the signing key that the recovery code accepts. Success also proves that a holder
// of the join secret created k.
func (k *PublicKey) Signer(secret certs.JoinSecret) (ed25519.PrivateKey, error) {
	signer, err := deriveSigner(k.Code, secret)
	if err == nil && !k.signer.Equal(signer.Public()) {
		return nil, ErrOtherSecret
	}
	return signer, err
}

func deriveSigner(code string, secret certs.JoinSecret) (ed25519.PrivateKey, error) {
	if secret.Text() == "" {
		return nil, ErrOtherSecret
	}
	seed, err := hkdf.Key(sha256.New, []byte(secret.Text()), nil, "holdfast.dev/backup-first-signer@v1\x00"+code, ed25519.SeedSize)
	if err != nil {
		return nil, err
	}
	return ed25519.NewKeyFromSeed(seed), nil
}

package backupfile

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
)

// Recovery is what a cluster keeps of its recovery code: enough to encrypt for it, and the key that the code alone unwraps. It is
// no secret.
type Recovery struct {
	Recipient string `json:"recipient"` // age's public key
	Code      string `json:"code"`      // names the code without telling it
	Wrapped   []byte `json:"wrapped"`   // vault, wrapped by the code
}

// vault is what the code unwraps.
type vault struct {
	Identity string            `json:"identity"` // age's secret key
	Signer   ed25519.PublicKey `json:"signer"`   // the cluster's: a backup that another key has signed is foreign
}

// vaultPlace binds the vault to its recipient.
func vaultPlace(recipient string) []byte { return []byte("holdfast backup recovery\x00" + recipient) }

// Generate fills r with a new key for the backups that signer signs. code is the key of the
// recovery code.
func (r *Recovery) Generate(ctx context.Context, signer ed25519.PublicKey, code seal.KEK) error {
	identity, err := age.GenerateHybridIdentity()
	if err != nil {
		return err
	}
	plain, err := json.Marshal(vault{Identity: identity.String(), Signer: signer})
	if err != nil {
		return err
	}
	defer clear(plain)
	r.Recipient, r.Code = identity.Recipient().String(), code.ID()
	r.Wrapped, err = code.Wrap(ctx, plain, vaultPlace(r.Recipient))
	return err
}

// openAny unwraps the vault with the code that belongs to it.
func (r *Recovery) openAny(codes []seal.Secret) (v vault, err error) {
	for _, code := range codes {
		if v, err = r.open(code); !errors.Is(err, ErrWrongCode) {
			return v, err
		}
	}
	if len(codes) > 1 {
		err = ErrWrongCode.WithHint("the backup was made for the code %s, which is none of the %d that were given", r.Code, len(codes))
	}
	return v, err
}

// open unwraps the vault.
func (r *Recovery) open(code seal.Secret) (vault, error) {
	var v vault
	kek, err := seal.RecoveryKEK(code)
	if err != nil {
		return v, fault.New(fault.Invalid, err.Error())
	}
	if kek.ID() != r.Code {
		return v, ErrWrongCode.WithHint("the backup was made for the code %s, this one is %s. Take the code that belongs to it: each cluster has its own, and what was made before a new code opens with the former one", r.Code, kek.ID())
	}
	plain, err := kek.Unwrap(context.Background(), r.Wrapped, vaultPlace(r.Recipient))
	if err != nil {
		return v, ErrDamaged.WithHint("the key in its header does not open: %v", err)
	}
	defer clear(plain)
	if err := json.Unmarshal(plain, &v); err != nil || len(v.Signer) != ed25519.PublicKeySize {
		return v, ErrDamaged.WithHint("the key in its header is malformed")
	}
	return v, nil
}

// Encrypt encrypts a small secret, such as the key of the root, for the holder of the recovery code.
func (r *Recovery) Encrypt(secret []byte) ([]byte, error) { return encryptSmall(r.Recipient, secret) }

// Recipient reads the public key of somebody who may open backups offline, in one of age's own formats.
func Recipient(text string) (age.Recipient, error) {
	if r, err := age.ParseHybridRecipient(text); err == nil {
		return r, nil
	}
	r, err := age.ParseX25519Recipient(text)
	if err != nil {
		return nil, fault.New(fault.Invalid, fmt.Sprintf("%q is no recipient", text)).WithHint("a recipient is the public key that `age-keygen` prints: age1…")
	}
	return r, nil
}

// RecipientLabel returns a recipient as headers and listings show it. Post-quantum recipients have
// about 2,000 characters and are shortened.
func RecipientLabel(recipient string) string {
	if len(recipient) <= 80 {
		return recipient
	}
	return recipient[:24] + "..." + recipient[len(recipient)-16:]
}

// Faults of backups.
var (
	ErrNoRecovery = fault.New(fault.Conflict, "nobody could open the backup").
			WithHint("make a recovery code for the cluster's backups, once: holdfast backup recovery create. Or name a recipient: --recipient age1…")
	ErrWrongCode = fault.New(fault.Denied, "the recovery code does not open this backup")
	ErrDamaged   = fault.New(fault.Corrupt, "the backup is damaged")
	errForeign   = fault.New(fault.Denied, "the backup was not made by this cluster")
	ErrNoBackup  = fault.New(fault.Invalid, "this is no backup of Holdfast's")
)

var errNoKey = errors.New("no key was given")

// Opener returns a function that opens what Encrypt has made, for who knows the recovery code.
func (r *Recovery) Opener(code seal.Secret) (func(sealed []byte) ([]byte, error), error) {
	v, err := r.open(code)
	if err != nil {
		return nil, err
	}
	id, err := age.ParseHybridIdentity(v.Identity)
	if err != nil {
		return nil, ErrDamaged.WithHint("the key in its header is malformed")
	}
	return (&Reader{identity: id}).Decrypt, nil
}

// NewIdentity draws a key for a program that reads backups by itself, in age's form.
func NewIdentity() (string, error) {
	id, err := age.GenerateHybridIdentity()
	if err != nil {
		return "", err
	}
	return id.String(), nil
}

// IdentityKeys returns the Keys of what NewIdentity has drawn, and the recipient for which such backups have to be made.
func IdentityKeys(identity string) (k Keys, recipient string, err error) {
	id, err := age.ParseHybridIdentity(identity)
	if err != nil {
		return k, "", err
	}
	return Keys{Identities: []age.Identity{id}}, id.Recipient().String(), nil
}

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

// Recovery is the data that a cluster stores for its recovery code: the public key that backups are
// encrypted for, and the private key wrapped with the code. It is not secret.
type Recovery struct {
	Recipient string `json:"recipient"` // age public key
	Code      string `json:"code"`      // ID of the code, which does not reveal the code
	Wrapped   []byte `json:"wrapped"`   // a recoveryKeys value, wrapped with the code
}

// recoveryKeys holds the keys that are wrapped with the recovery code.
type recoveryKeys struct {
	Identity string            `json:"identity"` // age private key
	Signer   ed25519.PublicKey `json:"signer"`   // the cluster's signing key; backups signed by other keys are rejected
}

// recoveryKeysAAD returns the associated data that binds the wrapped keys to their recipient.
func recoveryKeysAAD(recipient string) []byte {
	return []byte("holdfast backup recovery\x00" + recipient)
}

// Generate fills r with a new encryption key for the backups signed by signer. code is the key
// derived from the recovery code.
func (r *Recovery) Generate(ctx context.Context, signer ed25519.PublicKey, code seal.KEK) error {
	identity, err := age.GenerateHybridIdentity()
	if err != nil {
		return err
	}
	plain, err := json.Marshal(recoveryKeys{Identity: identity.String(), Signer: signer})
	if err != nil {
		return err
	}
	defer clear(plain)
	r.Recipient, r.Code = identity.Recipient().String(), code.ID()
	r.Wrapped, err = code.Wrap(ctx, plain, recoveryKeysAAD(r.Recipient))
	return err
}

// openAny unwraps the keys with whichever of the codes matches.
func (r *Recovery) openAny(codes []seal.Secret) (v recoveryKeys, err error) {
	for _, code := range codes {
		if v, err = r.open(code); !errors.Is(err, ErrWrongCode) {
			return v, err
		}
	}
	if len(codes) > 1 {
		err = ErrWrongCode.WithHint("the backup is encrypted for recovery code %s, which is not among the %d codes given", r.Code, len(codes))
	}
	return v, err
}

// open unwraps the keys with code.
func (r *Recovery) open(code seal.Secret) (recoveryKeys, error) {
	var v recoveryKeys
	kek, err := seal.RecoveryKEK(code)
	if err != nil {
		return v, fault.New(fault.Invalid, err.Error())
	}
	if kek.ID() != r.Code {
		return v, ErrWrongCode.WithHint("the backup is encrypted for recovery code %s, but the given code is %s. Each cluster has its own code, and a rotation changes it. Use the matching code; a restore also needs the later codes, with one --code-file for each code", r.Code, kek.ID())
	}
	plain, err := kek.Unwrap(context.Background(), r.Wrapped, recoveryKeysAAD(r.Recipient))
	if err != nil {
		return v, ErrCorrupt.WithHint("cannot decrypt the key in the header: %v", err)
	}
	defer clear(plain)
	if err := json.Unmarshal(plain, &v); err != nil || len(v.Signer) != ed25519.PublicKeySize {
		return v, ErrCorrupt.WithHint("the key in the header is malformed")
	}
	return v, nil
}

// Encrypt encrypts a small secret, such as the root CA key, for the holder of the recovery code.
func (r *Recovery) Encrypt(secret []byte) ([]byte, error) { return encryptSmall(r.Recipient, secret) }

// Recipient parses the public key of an offline recipient, in one of age's native formats.
func Recipient(text string) (age.Recipient, error) {
	if r, err := age.ParseHybridRecipient(text); err == nil {
		return r, nil
	}
	//lint:ignore SA1019 existing schedules name such keys
	r, err := age.ParseX25519Recipient(text)
	if err != nil {
		return nil, fault.New(fault.Invalid, fmt.Sprintf("invalid recipient %q", text)).WithHint("pass the public key that `age-keygen` prints (age1…)")
	}
	return r, nil
}

// RecipientLabel returns the form of a recipient that is used in headers and listings. Post-quantum
// recipients are about 2,000 characters long and are shortened.
func RecipientLabel(recipient string) string {
	if len(recipient) <= 80 {
		return recipient
	}
	return recipient[:24] + "..." + recipient[len(recipient)-16:]
}

// NeedsOtherKey reports whether err means that a backup is encrypted for a recovery code or an
// identity that was not given.
func NeedsOtherKey(err error) bool {
	return errors.Is(err, ErrWrongCode) || errors.Is(err, errWrongIdentity)
}

// Errors related to backup files.
var (
	ErrNoRecovery = fault.New(fault.Conflict, "cannot back up: no recovery code or recipient is configured").
			WithHint("create a recovery code once with: holdfast backup recovery create. Alternatively, pass --recipient age1…")
	ErrWrongCode     = fault.New(fault.Denied, "the recovery code does not open this backup")
	errWrongIdentity = fault.New(fault.Denied, "the backup is not encrypted for any of these identities")
	ErrCorrupt       = fault.New(fault.Corrupt, "the backup is corrupt")
	errForeign       = fault.New(fault.Denied, "the backup was not made by this cluster")
	ErrNoBackup      = fault.New(fault.Invalid, "the file is not a Holdfast backup")
)

var errNoKey = errors.New("no key was given")

// Opener returns a function that uses the recovery code to decrypt the output of Encrypt.
func (r *Recovery) Opener(code seal.Secret) (func(sealed []byte) ([]byte, error), error) {
	v, err := r.open(code)
	if err != nil {
		return nil, err
	}
	id, err := age.ParseHybridIdentity(v.Identity)
	if err != nil {
		return nil, ErrCorrupt.WithHint("the key in the header is malformed")
	}
	return (&Reader{identity: id}).Decrypt, nil
}

// NewIdentity generates an age identity for a program that reads backups unattended.
func NewIdentity() (string, error) {
	id, err := age.GenerateHybridIdentity()
	if err != nil {
		return "", err
	}
	return id.String(), nil
}

// IdentityKeys returns the Keys for an identity generated by NewIdentity, and the recipient that
// backups must be encrypted for.
func IdentityKeys(identity string) (k Keys, recipient string, err error) {
	id, err := age.ParseHybridIdentity(identity)
	if err != nil {
		return k, "", err
	}
	return Keys{Identities: []age.Identity{id}}, id.Recipient().String(), nil
}

package seal

import (
	"context"
	"crypto/hpke"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// A slot holds the ring key in one of two forms. A direct slot is the ring key wrapped by the KEK.
// An envelope is the ring key encrypted to a public key whose private key only the KEK can produce.
// A member can therefore replace the ring key without access to the KEKs of its envelopes, such as
// a recovery code in a safe. See docs/formats/keyring.md.
type envelope struct {
	seed    []byte // the seed of the key pair, wrapped by the KEK; empty for a recovery code
	ringKey []byte // HPKE message
	note    []byte // slotNote, encrypted with the ring key
}

func (e envelope) encode() []byte {
	b := WrapHead(wrapEnvelope)
	for _, field := range [][]byte{e.seed, e.ringKey, e.note} {
		b = append(binary.BigEndian.AppendUint16(b, uint16(len(field))), field...)
	}
	return b
}

func (s ringSlot) isEnvelope() bool { return checkWrapKind(s.wrapped, wrapEnvelope) == nil }

func parseEnvelope(wrapped []byte) (envelope, error) {
	body, err := WrapBody(wrapped, wrapEnvelope)
	if err != nil {
		return envelope{}, err
	}
	r := ringReader{rest: body}
	e := envelope{seed: r.counted(maxWrapped), ringKey: r.counted(maxWrapped), note: r.counted(maxWrapped)}
	if r.short || len(r.rest) != 0 {
		return envelope{}, fmt.Errorf("%w: the slot's envelope is malformed", ErrCorrupt)
	}
	return e, nil
}

// address is what a member needs in order to write an envelope. It cannot open an envelope.
type address struct {
	public hpke.PublicKey
	// proof is an input to the encryption. Without it, anyone who could write to the directory could
	// replace the keyring and the data with a forgery.
	proof []byte
}

func keyPair(seed []byte) (hpke.PrivateKey, address, error) {
	material, err := expand(seed, "envelope", 2*keySize)
	if err != nil {
		return nil, address{}, err
	}
	private, err := hpke.MLKEM768P256().DeriveKeyPair(material[:keySize])
	if err != nil {
		return nil, address{}, err
	}
	return private, address{public: private.PublicKey(), proof: material[keySize:]}, nil
}

func (a address) encode() []byte { return slices.Concat(a.proof, a.public.Bytes()) }

func parseAddress(b []byte) (address, error) {
	if len(b) < keySize {
		return address{}, errors.New("the public key is truncated")
	}
	public, err := hpke.MLKEM768P256().NewPublicKey(b[keySize:])
	return address{public: public, proof: slices.Clone(b[:keySize])}, err
}

func (a address) info(f *ringFile, id uint32) []byte { return append(slotAAD(f, id), a.proof...) }

// slotNote is the part of an envelope that the ring key encrypts.
type slotNote struct {
	to       address
	pending  bool
	replaces []uint32
}

func (n slotNote) encode() []byte {
	b := []byte{0, byte(len(n.replaces))}
	if n.pending {
		b[0] = 1
	}
	for _, id := range n.replaces {
		b = binary.BigEndian.AppendUint32(b, id)
	}
	return append(b, n.to.encode()...)
}

// openNote decrypts the note of an envelope.
func openNote(f *ringFile, s ringSlot, ringKey []byte) (n slotNote, err error) {
	e, err := parseEnvelope(s.wrapped)
	if err != nil {
		return n, err
	}
	aead, err := ringCipher(ringKey, "slot-note")
	if err != nil {
		return n, err
	}
	plain, err := aead.Open(nil, nil, e.note, slotAAD(f, s.id))
	if err != nil {
		return n, fmt.Errorf("%w: cannot decrypt the note of slot %d", ErrTampered, s.id)
	}
	r := ringReader{rest: plain}
	n.pending = r.uint8() == 1
	for range r.uint8() {
		n.replaces = append(n.replaces, r.uint32())
	}
	if n.to, err = parseAddress(r.rest); err != nil || r.short {
		return n, fmt.Errorf("%w: the note of slot %d is malformed", ErrCorrupt, s.id)
	}
	return n, nil
}

// sealEnvelope returns the slot that holds ringKey for the address in n.
func sealEnvelope(f *ringFile, id uint32, kekID string, seed []byte, n slotNote, ringKey []byte) (ringSlot, error) {
	message, err := hpke.Seal(n.to.public, hpke.HKDFSHA512(), hpke.AES256GCM(), n.to.info(f, id), ringKey)
	if err != nil {
		return ringSlot{}, err
	}
	aead, err := ringCipher(ringKey, "slot-note")
	if err != nil {
		return ringSlot{}, err
	}
	e := envelope{seed: seed, ringKey: message, note: aead.Seal(nil, nil, n.encode(), slotAAD(f, id))}
	return ringSlot{id: id, kekID: kekID, wrapped: e.encode()}, nil
}

// seedAAD differs from slotAAD, so that a wrapped seed cannot pass for a direct slot.
func seedAAD(f *ringFile, id uint32) []byte { return append(slotAAD(f, id), "seed"...) }

// makeEnvelope returns a slot that kek opens. It ignores n.to and, except for a recovery code,
// generates a new key pair.
func makeEnvelope(f *ringFile, id uint32, kek KEK, n slotNote, ringKey []byte) (s ringSlot, err error) {
	var wrapped []byte
	switch kek := kek.(type) {
	case *recoveryKey:
		n.to = kek.to
	case *recoveryKEK:
		n.to = kek.to
	default:
		seed := RandomKey()
		defer clear(seed)
		if _, n.to, err = keyPair(seed); err != nil {
			return s, err
		}
		if wrapped, err = kek.Wrap(context.Background(), seed, seedAAD(f, id)); err != nil {
			return s, fmt.Errorf("%s cannot wrap keys: %w", subject(kek), err)
		}
	}
	return sealEnvelope(f, id, kek.ID(), wrapped, n, ringKey)
}

// openSlot returns the ring key that s holds, or ErrWrongKEK if s belongs to another KEK.
func openSlot(ctx context.Context, f *ringFile, s ringSlot, kek KEK) ([]byte, error) {
	if !s.isEnvelope() {
		return kek.Unwrap(ctx, s.wrapped, slotAAD(f, s.id))
	}
	e, err := parseEnvelope(s.wrapped)
	if err != nil {
		return nil, err
	}
	var private hpke.PrivateKey
	var to address
	code, isCode := kek.(*recoveryKEK)
	switch {
	case isCode != (len(e.seed) == 0):
		return nil, ErrWrongKEK
	case isCode:
		private, to = code.private, code.to
	default:
		seed, err := kek.Unwrap(ctx, e.seed, seedAAD(f, s.id))
		if err != nil {
			return nil, err
		}
		defer clear(seed)
		if private, to, err = keyPair(seed); err != nil {
			return nil, err
		}
	}
	key, err := hpke.Open(private, hpke.HKDFSHA512(), hpke.AES256GCM(), to.info(f, s.id), e.ringKey)
	switch {
	case err == nil:
		return key, nil
	case isCode && s.kekID != kek.ID():
		return nil, ErrWrongKEK
	}
	return nil, ErrTampered
}

// RandomKey returns a new 256-bit key.
func RandomKey() []byte {
	key := make([]byte, keySize)
	_, _ = rand.Read(key) // never fails; crypto/rand crashes the program instead
	return key
}

// RecoveryKeyPrefix begins the text of a recovery key.
const RecoveryKeyPrefix = "recovery-key:"

// recoveryKey is the public part of a recovery code. It can be given a slot, but opens nothing.
type recoveryKey struct {
	id string
	to address
}

// FormatRecoveryKey returns the public part of a recovery code as one line of text. With that line,
// a new keyring can have a slot for the code although the code is not on the host.
func FormatRecoveryKey(code Secret) (string, error) {
	kek, err := RecoveryKEK(code)
	if err != nil {
		return "", err
	}
	id := strings.TrimPrefix(kek.ID(), recoveryKind+":")
	body := append([]byte(id), kek.(*recoveryKEK).to.encode()...)
	return RecoveryKeyPrefix + base64.RawURLEncoding.EncodeToString(append(body, keyChecksum(body)...)), nil
}

// ParseRecoveryKey reverses FormatRecoveryKey. The result is of use only to CreateKeyring.
func ParseRecoveryKey(line string) (KEK, error) {
	const idSize, sumSize = 16, 4
	invalid := errors.New("the recovery key is truncated or mistyped")
	text, ok := strings.CutPrefix(line, RecoveryKeyPrefix)
	b, err := base64.RawURLEncoding.Strict().DecodeString(text)
	if !ok || err != nil || len(b) < idSize+sumSize {
		return nil, invalid
	}
	body, sum := b[:len(b)-sumSize], b[len(b)-sumSize:]
	to, err := parseAddress(body[idSize:])
	if err != nil || !slices.Equal(keyChecksum(body), sum) || !printable(string(body[:idSize])) {
		return nil, invalid
	}
	return &recoveryKey{id: recoveryKind + ":" + string(body[:idSize]), to: to}, nil
}

// ID returns the ID of the recovery code.
func (k *recoveryKey) ID() string { return k.id }

// Wrap always fails, because a recovery key is used only in envelopes.
func (k *recoveryKey) Wrap(context.Context, []byte, []byte) ([]byte, error) {
	return nil, errors.ErrUnsupported
}

// Unwrap always returns ErrWrongKEK.
func (k *recoveryKey) Unwrap(context.Context, []byte, []byte) ([]byte, error) {
	return nil, ErrWrongKEK
}

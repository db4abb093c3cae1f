package seal

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"unicode/utf16"

	"golang.org/x/crypto/argon2"
)

const (
	minPassphrase = 8

	// These are the second recommended parameters of RFC 9106: 64 MiB, three passes and four lanes.
	argonPasses = 3
	argonMemory = 64 << 10 // KiB
	argonLanes  = 4

	// Upper bounds for the cost parameters of a wrapped key. The bounds are needed because the
	// parameters are used before they can be authenticated.
	argonMaxPasses = 16
	argonMaxMemory = 1 << 20 // KiB
	argonMaxLanes  = 16
	argonHead      = 2 + 4 + 4 + 1
)

// passphraseKEK derives a key from a passphrase with Argon2id. The cost parameters are stored with
// each wrapped secret, so existing slots still work after the defaults are raised.
type passphraseKEK struct {
	forms  []Secret     // the passphrase, followed by legacy encodings that may have wrapped a key
	opened atomic.Int32 // index of the form that last unwrapped a key
	passes uint32
	memory uint32 // KiB
	lanes  uint8
}

// PassphraseKEK derives a KEK from the contents of a passphrase file. The passphrase must have at
// least eight bytes. The file's text encoding and trailing line breaks are not part of the
// passphrase.
//
// Earlier versions used the file's raw bytes, including any byte-order mark, CRs or UTF-16
// encoding. Keys wrapped by earlier versions can still be unwrapped with the same file, even after
// its byte-order mark has been removed.
func PassphraseKEK(file Secret) (KEK, error) {
	trim := func(b []byte) []byte { return bytes.TrimRight(b, "\r\n") }
	stored, clean := trim(file.Reveal()), trim(secretText(file.Reveal()))
	var wide []byte // the encoding that PowerShell's > operator writes
	for _, c := range utf16.Encode([]rune("\ufeff" + string(clean) + "\r\n")) {
		wide = binary.LittleEndian.AppendUint16(wide, c)
	}
	if len(stored) < minPassphrase {
		return nil, shortPassphrase(len(clean))
	}
	k := &passphraseKEK{passes: argonPasses, memory: argonMemory, lanes: argonLanes}
	for _, form := range [][]byte{clean, stored, append([]byte("\ufeff"), clean...), wide} {
		if !slices.ContainsFunc(k.forms, func(s Secret) bool { return bytes.Equal(s.Reveal(), form) }) {
			k.forms = append(k.forms, NewSecret(form))
		}
	}
	return k, nil
}

func shortPassphrase(n int) error {
	return fmt.Errorf("the passphrase has %d bytes, but at least %d are required; use several random words", n, minPassphrase)
}

// ID returns the same value for every passphrase, because any derived value would help an attacker
// guess the passphrase.
func (k *passphraseKEK) ID() string { return "passphrase" }

// String describes the kind of key.
func (k *passphraseKEK) String() string { return "passphrase (key passphrase)" }

// Wrap encrypts plaintext with a key derived from the passphrase and a fresh salt. Wrap uses the
// passphrase encoding that last unwrapped a key, so that an earlier version can still unwrap the
// result after a downgrade.
func (k *passphraseKEK) Wrap(ctx context.Context, plaintext, aad []byte) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	phrase := k.forms[k.opened.Load()].Reveal()
	if len(phrase) < minPassphrase {
		return nil, shortPassphrase(len(phrase))
	}
	head := []byte{wrapVersion, wrapPassphrase}
	head = binary.BigEndian.AppendUint32(head, k.passes)
	head = binary.BigEndian.AppendUint32(head, k.memory)
	head = append(head, k.lanes)
	salt := freshSalt()
	prk := argon2.IDKey(phrase, salt[:], k.passes, k.memory, k.lanes, keySize)
	return wrapWith(prk, head, salt, plaintext, aad)
}

// Unwrap reverses Wrap, using the cost parameters stored in wrapped.
func (k *passphraseKEK) Unwrap(ctx context.Context, wrapped, aad []byte) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := checkWrapKind(wrapped, wrapPassphrase); err != nil {
		return nil, err
	}
	if len(wrapped) < argonHead+saltSize {
		return nil, fmt.Errorf("%w: the wrapped key is truncated", ErrCorrupt)
	}
	passes, memory, lanes := binary.BigEndian.Uint32(wrapped[2:]), binary.BigEndian.Uint32(wrapped[6:]), wrapped[10]
	if passes < 1 || passes > argonMaxPasses || lanes < 1 || lanes > argonMaxLanes || memory < 8*uint32(lanes) || memory > argonMaxMemory {
		return nil, fmt.Errorf("%w: invalid Argon2id parameters: %d passes, %d KiB and %d lanes", ErrCorrupt, passes, memory, lanes)
	}
	for i, form := range k.forms {
		prk := argon2.IDKey(form.Reveal(), wrapped[argonHead:argonHead+saltSize], passes, memory, lanes, keySize)
		plain, err := unwrapWith(prk, wrapped[:argonHead], wrapped[argonHead:], aad)
		if err == nil {
			k.opened.Store(int32(i))
		}
		if !errors.Is(err, ErrWrongKEK) {
			return plain, err
		}
	}
	return nil, ErrWrongKEK
}

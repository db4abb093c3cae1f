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

	"holdfast.dev/holdfast/internal/base/userfile"
)

const (
	minPassphrase = 8

	// RFC 9106's second recommended choice: 64 MiB, three passes, four lanes.
	argonPasses = 3
	argonMemory = 64 << 10 // KiB
	argonLanes  = 4

	// The highest costs that are accepted from a wrapped key: they are read before anything in it is authenticated.
	argonMaxPasses = 16
	argonMaxMemory = 1 << 20 // KiB
	argonMaxLanes  = 16
	argonHead      = 2 + 4 + 4 + 1
)

// passphraseKEK stretches a pass phrase with Argon2id. The costs are stored with each wrapped secret, so old slots still open after the
// costs have been raised.
type passphraseKEK struct {
	forms  []Secret     // the pass phrase, followed by other forms that may have wrapped a key
	opened atomic.Int32 // the form that last unwrapped a key
	passes uint32
	memory uint32 // KiB
	lanes  uint8
}

// PassphraseKEK is a KEK derived from the content of a file with a pass phrase of at least eight
// bytes. The encoding of the file and the line ends at its end are not part of the pass phrase.
//
// Earlier versions used the bytes of the file with their byte-order mark, CRs or UTF-16. Keys that
// they wrapped open with the same file, and also after the mark was removed from it.
func PassphraseKEK(file Secret) (KEK, error) {
	trim := func(b []byte) []byte { return bytes.TrimRight(b, "\r\n") }
	stored, clean := trim(file.Reveal()), trim(userfile.TextOrBinary(file.Reveal()))
	var wide []byte // as PowerShell's > writes it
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
	return fmt.Errorf("the pass phrase has %d bytes; it needs at least %d, and should be several random words", n, minPassphrase)
}

// ID is the same for every pass phrase: anything derived from it would help to guess it.
func (k *passphraseKEK) ID() string { return "passphrase" }

// String says what kind of key it is.
func (k *passphraseKEK) String() string { return "pass phrase (key passphrase)" }

// Wrap seals plaintext under a key stretched with a fresh salt. It keeps the form that has opened
// the data, so that the earlier version can still open it after a rollback.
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

// Unwrap undoes Wrap with the costs that are stored in wrapped.
func (k *passphraseKEK) Unwrap(ctx context.Context, wrapped, aad []byte) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := checkWrapKind(wrapped, wrapPassphrase); err != nil {
		return nil, err
	}
	if len(wrapped) < argonHead+saltSize {
		return nil, fmt.Errorf("%w: the wrapped key is cut short", ErrCorrupt)
	}
	passes, memory, lanes := binary.BigEndian.Uint32(wrapped[2:]), binary.BigEndian.Uint32(wrapped[6:]), wrapped[10]
	if passes < 1 || passes > argonMaxPasses || lanes < 1 || lanes > argonMaxLanes || memory < 8*uint32(lanes) || memory > argonMaxMemory {
		return nil, fmt.Errorf("%w: Argon2id with %d passes, %d KiB and %d lanes", ErrCorrupt, passes, memory, lanes)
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

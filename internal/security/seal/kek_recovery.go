package seal

import (
	"crypto/hkdf"
	"crypto/hpke"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base32"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

const (
	recoveryBytes    = 20 // 160 bits, or 32 characters
	recoveryCheck    = 4  // checksum characters
	recoveryGroup    = 4
	recoveryKind     = "recovery"                         // prefix of the KEK ID of every recovery slot
	recoveryAlphabet = "0123456789ABCDEFGHJKMNPQRSTVWXYZ" // Crockford's alphabet: no I, L, O, U
)

func recoveryEncoding() *base32.Encoding {
	return base32.NewEncoding(recoveryAlphabet).WithPadding(base32.NoPadding)
}

func recoverySum(raw []byte) string {
	sum := sha256.Sum256(append([]byte("holdfast recovery code v1"), raw...))
	return recoveryEncoding().EncodeToString(sum[:])[:recoveryCheck]
}

// NewRecoveryCode returns a random recovery code that is meant to be written down, and the KEK
// derived from it. The code has nine groups of four characters, and the last group is a checksum.
// Pass kek to CreateKeyring or AddSlot, and display the code once. Do not store the code or the
// KEK.
func NewRecoveryCode() (code Secret, kek KEK, err error) {
	raw := make([]byte, recoveryBytes)
	_, _ = rand.Read(raw)
	letters := recoveryEncoding().EncodeToString(raw) + recoverySum(raw)
	var b strings.Builder
	for i := 0; i < len(letters); i += recoveryGroup {
		if i > 0 {
			b.WriteByte('-')
		}
		b.WriteString(letters[i : i+recoveryGroup])
	}
	code = NewSecret([]byte(b.String()))
	kek, err = RecoveryKEK(code)
	return code, kek, err
}

// Recovery reports whether s is the slot of a recovery code.
func (s Slot) Recovery() bool { return strings.HasPrefix(s.KEKID, recoveryKind+":") }

// RecoveryKEK derives the KEK from a recovery code as typed by a user. The parser ignores case and
// grouping, and accepts O for 0 and I or L for 1.
func RecoveryKEK(code Secret) (KEK, error) {
	var letters []byte
	for _, c := range strings.ToUpper(string(secretText(code.Reveal()))) {
		switch c {
		case '-', ' ', '\t', '\r', '\n', '\u00a0', '\u2010', '\u2011', '\u2013', '\u2014': // editors substitute typographic hyphens and spaces
			continue
		case '\ufeff', 0, utf8.RuneError: // remnants of UTF-16 after $(cat FILE)
			continue
		case 'O':
			c = '0'
		case 'I', 'L':
			c = '1'
		}
		if c > 127 || !strings.ContainsRune(recoveryAlphabet, c) {
			return nil, errors.New("the recovery code contains an invalid character")
		}
		letters = append(letters, byte(c))
	}
	const want = recoveryBytes*8/5 + recoveryCheck
	if len(letters) != want {
		return nil, fmt.Errorf("the recovery code has %d characters, but must have %d", len(letters), want)
	}
	raw, err := recoveryEncoding().DecodeString(string(letters[:want-recoveryCheck]))
	if err != nil {
		return nil, errors.New("the recovery code is malformed")
	}
	if subtle.ConstantTimeCompare([]byte(recoverySum(raw)), letters[want-recoveryCheck:]) != 1 {
		return nil, errors.New("checksum mismatch: the recovery code is mistyped")
	}
	key, err := hkdf.Key(sha512.New, raw, nil, "holdfast.dev/recovery-code@v1", keySize)
	if err != nil {
		return nil, err
	}
	k := &recoveryKEK{}
	if k.symmetricKEK, err = newSymmetricKEK(recoveryKind, "recovery code", key); err != nil {
		return nil, err
	}
	if k.private, k.to, err = keyPair(key); err != nil {
		return nil, err
	}
	return k, nil
}

// recoveryKEK is the KEK of a recovery code. The key pair of its envelopes is derived from the code.
type recoveryKEK struct {
	*symmetricKEK
	private hpke.PrivateKey
	to      address
}

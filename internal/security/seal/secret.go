package seal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
)

const redacted = "[secret]"

// Secret holds bytes that must not be printed. Formatting, logging and marshalling all give a fixed word. The bytes are in a closure,
// because fmt cannot call methods on an unexported field of another struct and prints its content instead, sometimes even behind a
// pointer. The zero Secret is empty.
type Secret struct{ bytes func() []byte }

// NewSecret returns a Secret that holds a copy of b.
func NewSecret(b []byte) Secret {
	held := bytes.Clone(b)
	return Secret{func() []byte { return held }}
}

// Reveal returns the bytes themselves, not a copy. The caller must not change or print them.
func (s Secret) Reveal() []byte {
	if s.bytes == nil {
		return nil
	}
	return s.bytes()
}

// String returns a fixed word.
func (s Secret) String() string { return redacted }

// GoString returns a fixed word.
func (s Secret) GoString() string { return redacted }

// Format writes a fixed word whatever the verb is.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, redacted) }

// LogValue returns a fixed word.
func (s Secret) LogValue() slog.Value { return slog.StringValue(redacted) }

// MarshalText returns a fixed word, for JSON, YAML and every other text encoding.
func (s Secret) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// MarshalJSON returns a fixed word.
func (s Secret) MarshalJSON() ([]byte, error) { return []byte(`"` + redacted + `"`), nil }

// GobEncode always fails: a binary encoding of a Secret would either leak or lose it.
func (s Secret) GobEncode() ([]byte, error) { return nil, errors.New("a secret is not encoded") }

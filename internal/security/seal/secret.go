package seal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
)

const redacted = "[secret]"

// Secret holds bytes that must not be printed. Formatting, logging and marshaling all produce a
// placeholder. The bytes are kept in a closure. Package fmt cannot call methods on an unexported
// struct field and would otherwise print the field's contents, in some cases even through a
// pointer. The zero Secret is empty.
type Secret struct{ bytes func() []byte }

// NewSecret returns a Secret that holds a copy of b.
func NewSecret(b []byte) Secret {
	data := bytes.Clone(b)
	return Secret{func() []byte { return data }}
}

// Reveal returns the underlying bytes without copying them. The caller must not modify or print
// them.
func (s Secret) Reveal() []byte {
	if s.bytes == nil {
		return nil
	}
	return s.bytes()
}

// String returns a placeholder.
func (s Secret) String() string { return redacted }

// GoString returns a placeholder.
func (s Secret) GoString() string { return redacted }

// Format writes a placeholder for every verb.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, redacted) }

// LogValue returns a placeholder.
func (s Secret) LogValue() slog.Value { return slog.StringValue(redacted) }

// MarshalText returns a placeholder, for JSON, YAML and all other text encodings.
func (s Secret) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// MarshalJSON returns a placeholder.
func (s Secret) MarshalJSON() ([]byte, error) { return []byte(`"` + redacted + `"`), nil }

// GobEncode always fails, because a binary encoding would either leak the secret or lose it.
func (s Secret) GobEncode() ([]byte, error) { return nil, errors.New("a secret cannot be encoded") }

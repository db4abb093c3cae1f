package seal

import (
	"fmt"
	"strings"
)

// KeyText is the content of a key file, an environment variable or a systemd credential.
type KeyText struct {
	kind  string // prefix of the KEK's ID
	where string
	path  string // set for a key file
	text  Secret
}

// NewKeyText returns the text of a new random key, as it is stored in a key file.
func NewKeyText() Secret {
	key := RandomKey()
	defer clear(key)
	return NewSecret([]byte(keyFileText + formatKey(key) + "\n"))
}

// TextOf returns a KeyText for text that is not stored in its source yet. The kind is that of the
// source: file, env or credential.
func TextOf(kind string, text Secret) KeyText {
	return KeyText{kind: kind, where: "the new key", text: text}
}

// Lines returns the lines that are neither blank nor comments. A line may be a key.
func (t KeyText) Lines() []string { return keyLines(secretText(t.text.Reveal())) }

func keyLines(text []byte) (lines []string) {
	for l := range strings.Lines(string(text)) {
		if l = strings.TrimSpace(l); l != "" && !strings.HasPrefix(l, "#") {
			lines = append(lines, l)
		}
	}
	return lines
}

// KEK parses the text as a key.
func (t KeyText) KEK() (KEK, error) {
	key, err := parseKey(t.text.Reveal())
	if err != nil {
		return nil, fmt.Errorf("%s: %w", t.where, err)
	}
	kek, err := newSymmetricKEK(t.kind, t.where, key)
	if err != nil {
		return nil, err
	}
	if t.path != "" {
		return &fileKEK{symmetricKEK: kek, path: t.path}, nil
	}
	return kek, nil
}

func kekOf(t KeyText, err error) (KEK, error) {
	if err != nil {
		return nil, err
	}
	return t.KEK()
}

package seal

import (
	"errors"
	"strings"
	"testing"
)

// powerShell returns a line of ASCII as PowerShell's > writes it.
func powerShell(line string) string {
	return "\xff\xfe" + strings.Join(strings.Split(line+"\r\n", ""), "\x00") + "\x00"
}

func TestPassphraseWithMarks(t *testing.T) {
	t.Parallel()
	fromFile := func(content string) *passphraseKEK {
		k := must(PassphraseKEK(NewSecret([]byte(content))))(t).(*passphraseKEK)
		k.passes, k.memory, k.lanes = 1, 64, 1
		return k
	}
	earlier := func(content string) *passphraseKEK { // as c21bc77 read the file
		return &passphraseKEK{forms: []Secret{NewSecret([]byte(strings.TrimRight(content, "\r\n")))}, passes: 1, memory: 64, lanes: 1}
	}
	wrap := func(k KEK) []byte { return must(k.Wrap(t.Context(), []byte("root key"), nil))(t) }
	opens := func(k KEK, wrapped []byte) bool {
		_, err := k.Unwrap(t.Context(), wrapped, nil)
		if err != nil && !errors.Is(err, ErrWrongKEK) {
			t.Fatal(err)
		}
		return err == nil
	}
	const clean = "correct horse"
	marked := []string{clean + "\r\n", "\ufeff" + clean + "\r\n", powerShell(clean)}
	for _, file := range append(marked, "two\r\nlines here\r\n", powerShell("tiny"), "\xff\xfebinary\r\n\x00\x00\x01", "a\rb in one line") {
		stored, k := wrap(earlier(file)), fromFile(file)
		if opens(fromFile("\ufeffbattery staple"), stored) {
			t.Errorf("%q: another pass phrase opens the data", file)
		}
		if !opens(k, stored) {
			t.Fatalf("%q no longer opens its data", file)
		}
		if !opens(earlier(file), wrap(k)) {
			t.Errorf("%q: after a rotation, the earlier version cannot open the data", file)
		}
	}
	for _, file := range marked {
		if !opens(fromFile(clean), wrap(earlier(file))) || !opens(earlier(clean), wrap(fromFile(file))) || !opens(fromFile(file), wrap(earlier(clean))) {
			t.Errorf("%q is not the same pass phrase as the clean file", file)
		}
	}
	if _, err := fromFile(powerShell("tiny")).Wrap(t.Context(), nil, nil); err == nil {
		t.Error("UTF-16 makes a short pass phrase long enough for new data")
	}
}

func TestKeyWithMarks(t *testing.T) {
	t.Parallel()
	key := "0123456789abcdefghijklmnopqrstuv"
	for _, file := range []string{"\ufeff" + formatKey([]byte(key)) + "\r\n", powerShell("# a comment\r\n" + formatKey([]byte(key)))} {
		if got, err := parseKey([]byte(file)); err != nil || string(got) != key {
			t.Errorf("%q: %q, %v", file, got, err)
		}
	}
}

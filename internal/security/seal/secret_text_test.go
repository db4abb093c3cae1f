package seal

import (
	"encoding/hex"
	"testing"
)

// Keys are derived from these results. Never change a row: add a kind of KEK instead.
func TestSecretTextIsFrozen(t *testing.T) {
	t.Parallel()
	const unchanged = "the file itself"
	for _, c := range []struct{ name, file, want string }{
		{"empty", "", ""},
		{"UTF-8", " caf\u00e9\t\U0001f511 \n", unchanged},
		{"combining accent", "cafe\u0301\r\n", "cafe\u0301\n"},
		{"CRLF", "a\r\nb\r\n", "a\nb\n"},
		{"CRLF twice", "a\r\r\nb\r\r\n", "a\nb\n"},
		{"CR without any LF", "a\rb\r\r", "a\nb\n\n"},
		{"CR inside a line", "a\rb\n", unchanged},
		{"CR after the last line", "a\nb\r", "a\nb"},
		{"mark", "\ufeffa", "a"},
		{"two marks", "\ufeff\ufeffa", "a"},
		{"mark inside a line", "a\ufeffb", unchanged},
		{"mark on a later line", "a\r\n\ufeffb", "a\nb"},
		{"mark after a CR", "a\r\ufeffb", "a\nb"},
		{"two marks on a later line", "a\n\ufeff\ufeffb", "a\n\ufeffb"},

		{"UTF-16LE", "\xff\xfea\x00\xe9\x00\r\x00\n\x00", "a\u00e9\n"},
		{"UTF-16BE", "\xfe\xff\x00a\x00\xe9\x00\r\x00\n", "a\u00e9\n"},
		{"UTF-16 with only a mark", "\xff\xfe", ""},
		{"UTF-16 with two marks", "\xff\xfe\xff\xfea\x00", "a"},
		{"UTF-16 with a surrogate pair", "\xff\xfe\x3d\xd8\x11\xdd", "\U0001f511"},
		{"UTF-16 with U+FFFD", "\xff\xfe\xfd\xff", "\ufffd"},
		{"UTF-16 and an appended LF", "\xff\xfea\x00\n", "a\n"},
		{"UTF-16 and appended ASCII", "\xff\xfea\x00bc", "a\u6362"},
		{"UTF-16LE without a mark", "a\x00b\x00\xe9\x00", "ab\u00e9"},
		{"UTF-16BE without a mark", "\x00\t\x00~\x00\xe9", "\t~\u00e9"},

		{"no mark, and only one character", "a\x00", unchanged},
		{"no mark, and the first character is below a tab", "\x08\x00b\x00", unchanged},
		{"no mark, and the second character is above a tilde", "a\x00\x7f\x00", unchanged},
		{"UTF-16 with an odd length", "\xff\xfea\x00b", unchanged},
		{"UTF-16 with a high surrogate at the end", "\xff\xfea\x00\x3d\xd8", unchanged},
		{"UTF-16 with an unpaired low surrogate", "\xff\xfe\x11\xdda\x00", unchanged},
		{"UTF-32", "\xff\xfe\x00\x00a\x00\x00\x00", unchanged},
		{"Latin-1", "\ufeffcaf\xe9\r\nb", unchanged},
		{"zero byte", "\ufeffa\r\n\x00", unchanged},
	} {
		want := c.want
		if want == unchanged {
			want = c.file
		}
		if got := secretText([]byte(c.file)); string(got) != want {
			t.Errorf("%s: secretText(%q) = %q, want %q", c.name, c.file, got, want)
		}
	}
}

func TestStoredKeyOpensWithItsPassphraseFile(t *testing.T) {
	t.Parallel()
	// The key was wrapped with a file that has the lines "correct" and "horse".
	wrapped := must(hex.DecodeString("0102000000010000004001f7e1b5e705d3207163a8b751874177f73cc4a6279be97067" +
		"236256b10303b9b08c998281751c476f9015bd887b2e90db1439f0be300cd942" +
		"3680a936ace58f88bc63110c43e8a4aa7767ce5c42434a50a42546c1acb938f5245f1c33"))(t)
	for _, file := range []string{
		"correct\nhorse",
		"\ufeffcorrect\r\r\n\ufeffhorse\r\n",
		"correct\rhorse\r",
		powerShell("correct\r\nhorse"),
		powerShell("correct\r\nhorse")[2:] + "\n",
	} {
		kek := must(PassphraseKEK(NewSecret([]byte(file))))(t)
		if got, err := kek.Unwrap(t.Context(), wrapped, nil); err != nil || string(got) != "root key" {
			t.Errorf("%q: got %q, %v; want the root key", file, got, err)
		}
	}
}

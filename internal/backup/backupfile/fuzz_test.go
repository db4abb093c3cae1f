package backupfile

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"testing"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzHeader: whatever stands in the place of a backup is read without a key, or refused with a reason.
func FuzzHeader(f *testing.F) {
	public, signer, err := ed25519.GenerateKey(nil)
	if err != nil {
		f.Fatal(err)
	}
	r, code, err := NewRecovery(context.Background(), public)
	if err != nil {
		f.Fatal(err)
	}
	var file bytes.Buffer
	w, err := NewWriter(&file, Options{Info: Info{Kind: KindState, Cluster: 1}, Recovery: &r, Signer: signer})
	if err != nil || w.Close() != nil {
		f.Fatal(err)
	}
	f.Add(file.Bytes(), "0000000000000001-0000000000000002-20261222T140000.000Z.state.age")
	f.Add([]byte(`{"info":{"kind":"state","cluster":"1"}}`), SignerText(public))
	f.Add([]byte("age-encryption.org/v1\n"), "0000000000000001-0000000000000003-0000000000000002-20261222T140000.000Z.log.age")
	f.Add(append([]byte{0, 0, 0, 2}, "{}"...), "")
	f.Fuzz(func(t *testing.T, data []byte, text string) {
		fuzztest.Limit(t, len(data)+len(text))
		refused := func(what string, err error) {
			var reason *fault.Error
			if err != nil && !errors.As(err, &reason) {
				t.Errorf("%s: %v has no reason", what, err)
			}
		}
		_, err := ReadInfo(bytes.NewReader(data))
		refused("a file", err)
		h, _, err := findHeader([]*age.Stanza{{Type: stanzaType, Args: []string{stanzaVersion}, Body: data}})
		refused("a header", err)
		if err == nil && h.Recovery != nil {
			_, err = h.Recovery.open(code)
			refused("a key in a header", err)
		}
		_, err = (&Recovery{Recipient: text, Code: r.Code, Wrapped: data}).open(code)
		refused("a wrapped key", err)
		_, err = readSecrets(bytes.NewReader(data))
		refused("secrets", err)
		if n, ok := ParseName(text); ok && n.String() != text {
			t.Errorf("%q is written as %q", text, n)
		}
		if key, err := ParseSigner(text); err == nil {
			// The text may differ, because base64 ignores line breaks and the last two bits.
			if again, err := ParseSigner(SignerText(key)); err != nil || !key.Equal(again) {
				t.Errorf("%q is written as %q, which is not the same key: %v", text, SignerText(key), err)
			}
		}
	})
}

// FuzzEntries: what Next accepts is what AppendEntry writes.
func FuzzEntries(f *testing.F) {
	f.Add(AppendEntry(AppendEntry(nil, Entry{Index: 1, Term: 1, Data: []byte("x")}), Entry{Index: 2, Term: 1, Conf: []byte("y")}))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		in := NewEntries(bytes.NewReader(data), 0)
		for last := uint64(0); ; last++ {
			e, err := in.Next()
			if err != nil {
				return
			}
			if e.Index != last+1 {
				t.Fatalf("entry %d follows %d", e.Index, last)
			}
		}
	})
}

// FuzzHistory checks that an accepted history ID fits into 14 digits and survives a round trip.
func FuzzHistory(f *testing.F) {
	for _, text := range []string{"000001deadbeef", "FFFFFFFFFFFFFF", "100000000000000", "-1", ""} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		fuzztest.Limit(t, len(text))
		var h, again backuptypes.History
		if h.UnmarshalText(text) != nil {
			return
		}
		written, err := h.MarshalText()
		if err != nil || len(written) != 14 || again.UnmarshalText(written) != nil || again != h {
			t.Errorf("%q is written as %q (%v), which is read as %s", text, written, err, again)
		}
	})
}
